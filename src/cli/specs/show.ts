import { type CommandSpec, HELP, JSON_OPTION, STORE, WATCH } from './spec.js'

export const SHOW: CommandSpec = {
  name: 'show',
  usage: 'holdfast show [options] <key>',
  summary: 'show the holder of <key>; exit 1 if it is free',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: false,
  options: [...WATCH, JSON_OPTION, ...STORE, HELP],
  notes: ['Use the output for monitoring, not for locking decisions: it may already be out of date.'],
  examples: [
    ['holdfast show nightly', 'show the holder, the remaining TTL and the fencing token'],
    ['holdfast show --json nightly', 'print a JSON object, or null if the key is free'],
    ['holdfast show --watch nightly', 'refresh until Ctrl-C'],
  ],
}
