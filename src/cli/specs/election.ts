import { positiveDuration } from '../parser/flags.js'
import { SUPERVISE_FLAGS } from './run.js'
import { type CommandSpec, type Flags, HELP, JSON_OPTION, STORE } from './spec.js'

export const ELECT_FLAGS = {
  restartDelayMs: {
    name: 'restart-delay',
    value: 'DURATION',
    parse: positiveDuration,
    help: 'the longest pause before campaigning again; doubles up to 30s while terms are short (default: 1s)',
  },
} satisfies Flags

export const ELECT: CommandSpec = {
  name: 'elect',
  usage: 'holdfast elect [options] <key> -- <command> [args…]',
  summary: 'keep a command running on one of several hosts',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: true,
  options: [...Object.values(ELECT_FLAGS), ...Object.values(SUPERVISE_FLAGS), ...STORE, HELP],
  notes: [
    'The candidate that holds the key is the leader, and runs the command as holdfast run does. When the command ' +
      'exits or the lease is lost, its remaining processes are terminated, the key is released, and holdfast ' +
      'campaigns again. It keeps trying while the store is unreachable.',
    'TERM, INT and QUIT are forwarded to the command and end the campaign. The lease is renewed until the ' +
      'command exits. The exit code is then 0, unless the command failed or the lease was lost. HUP goes only ' +
      'to the command, so that it can reload.',
  ],
  examples: [
    ['holdfast elect --store redis://cache:6379 scheduler -- ./scheduler', 'start this on every host'],
    ['holdfast elect --label 10.0.0.7:8080 api -- ./server', 'publish an address for holdfast leader'],
  ],
}

export const LEADER: CommandSpec = {
  name: 'leader',
  usage: 'holdfast leader [options] <key>',
  summary: 'print the leader; exit 1 if there is none',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: false,
  options: [
    {
      name: 'follow',
      short: 'f',
      help: 'print a line for each change, or - if there is no leader, until Ctrl-C; continues through outages',
    },
    { ...JSON_OPTION, help: 'print JSON, such as {"label":"web-1","fence":"17"}, or null' },
    ...STORE,
    HELP,
  ],
  notes: [
    'Prints the label and the fencing token, separated by a tab. Use the output for display and routing, not for ' +
      'exclusion: it may already be out of date, and --follow can miss a short term.',
  ],
  examples: [
    ['holdfast leader api', 'print the current leader'],
    ['holdfast leader --follow --json api', 'print each change as a line of JSON'],
  ],
}
