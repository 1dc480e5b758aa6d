import { type CommandSpec, type Flags, HELP, JSON_OPTION, STORE, WATCH } from './spec.js'

export const LS_FLAGS = {
  keys: { name: 'keys', help: 'print only the keys, one per line; not with --json or --watch' },
  skipEscaped: {
    name: 'skip-escaped',
    needs: ['keys'],
    help: 'with --keys, omit keys that contain control characters',
  },
} satisfies Flags

export const LS: CommandSpec = {
  name: 'ls',
  usage: 'holdfast ls [options] [prefix]',
  summary: 'list held keys',
  positionals: ['prefix'],
  required: 0,
  choice: 'key',
  wraps: false,
  options: [...WATCH, ...Object.values(LS_FLAGS), JSON_OPTION, ...STORE, HELP],
  notes: [
    'Use the output for monitoring, not for locking decisions: it may already be out of date.',
    'On a terminal, long values are truncated and columns may be omitted. Redirected output is always complete.',
  ],
  examples: [
    ['holdfast ls', 'list all leases in the default namespace'],
    ['holdfast ls job:', 'list keys that begin with job:'],
    ['holdfast ls --json', 'print a JSON array'],
    ['holdfast ls --watch --interval 5s', 'refresh the table until Ctrl-C'],
    ['holdfast ls --json --watch', 'print a one-line JSON array after each change'],
  ],
}
