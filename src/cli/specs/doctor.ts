import { type CommandSpec, HELP, JSON_OPTION, STORE } from './spec.js'

export const DOCTOR: CommandSpec = {
  name: 'doctor',
  usage: 'holdfast doctor [options]',
  summary: 'check a store and print its guarantees',
  positionals: [],
  required: 0,
  wraps: false,
  options: [JSON_OPTION, ...STORE, HELP],
  notes: [
    "Checks the server's version, role and the settings that leases depend on. Each finding includes a remedy.",
    'Then acquires and releases a trial lease on a unique key. This may create a table, but never a lease file.',
    'Exits with 78 if the store is unsafe, and 69 if the trial fails. Warnings do not change the exit code.',
  ],
  examples: [
    ['holdfast doctor', 'check the default store'],
    ['holdfast doctor --store redis://cache:6379', 'check a server before using it'],
    ['holdfast doctor --json', 'print findings, guarantees and traits as JSON'],
  ],
}
