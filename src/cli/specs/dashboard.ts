import { type CommandSpec, type Flags, HELP, STORE, WATCH_FLAGS } from './spec.js'

export const DEFAULT_PORT = '8464'

export const DASHBOARD_FLAGS = {
  listen: { name: 'listen', value: '[HOST:]PORT', help: `where to listen (default: 127.0.0.1:${DEFAULT_PORT})` },
  passwordFile: {
    name: 'password-file',
    value: 'FILE',
    choice: 'file',
    help: 'ask for the password in this UTF-8 file, with any user name; required unless HOST is a loopback address',
  },
  expect: { name: 'expect', value: 'KEY', repeatable: true, help: 'this job must exist; repeatable' },
  refreshMs: {
    name: 'interval',
    value: 'DURATION',
    parse: WATCH_FLAGS.intervalMs.parse,
    help: 'the shortest time between two reads of the store (default: 5s)',
  },
} satisfies Flags

export const DASHBOARD: CommandSpec = {
  name: 'dashboard',
  usage: 'holdfast dashboard [options] [prefix]',
  summary: 'show jobs and leases in a browser',
  positionals: ['prefix'],
  required: 0,
  choice: 'key',
  wraps: false,
  options: [...Object.values(DASHBOARD_FLAGS), ...STORE, HELP],
  notes: [
    'The page is read-only. The command also serves /metrics for the jobs in the store, /healthz and /readyz.',
    'It does not use TLS. Outside a trusted network, put it behind a proxy that does.',
  ],
  examples: [
    ['holdfast dashboard --listen 8080', 'serve http://127.0.0.1:8080/'],
    ['holdfast dashboard --listen 0.0.0.0:8080 --password-file secret', 'serve other hosts too'],
  ],
}
