import { STORES_WITH } from '../../util/stores-with.js'
import { METRICS_LISTEN } from './metrics.js'
import { type CommandSpec, HELP, type OptionSpec, STORE } from './spec.js'

const NO_SHARED =
  'is not supported, because a plain run or -x does not wait for readers; ' +
  'use --read for readers and --write for every writer'

export const RUN: CommandSpec = {
  name: 'run',
  usage: 'holdfast run [options] <key> -- <command> [args…]',
  summary: 'hold the lease on <key> while a command runs',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: true,
  options: [
    {
      name: 'ttl',
      value: 'DURATION',
      help: 'lease duration; the lease is renewed while the command runs (default: 10s)',
    },
    { name: 'wait', value: 'DURATION', help: 'how long to wait for the key, or forever (default: forever)' },
    { name: 'timeout', short: 'w', value: 'SECONDS', help: 'like --wait, but a bare number is seconds, as in flock' },
    { name: 'wait-for-store', help: 'also wait for a store that is not reachable yet, instead of exiting with 69' },
    { name: 'no-wait', short: 'n', help: 'try once, and exit with 75 if the key is held' },
    { name: 'nonblock', help: 'the same as --no-wait, as in flock' },
    { name: 'exclusive', short: 'x', help: 'take an exclusive lock, as in flock; this is the default' },
    { name: 'command', short: 'c', value: 'TEXT', help: 'run TEXT with /bin/sh -c, instead of a command after --' },
    {
      name: 'conflict-exit-code',
      short: 'E',
      value: 'N',
      help: 'exit with N instead of 75 if the key is held or the store is not ready when the wait ends',
    },
    {
      name: 'not-ready-exit-code',
      value: 'N',
      help: 'exit with N if the store is still not ready when the wait ends, as after a restart (default: same as -E)',
    },
    {
      name: 'grace',
      value: 'DURATION',
      help: 'time from TERM to KILL (default: the smaller of 5s and a fifth of the TTL)',
    },
    {
      name: 'once-per',
      value: 'DURATION',
      help: 'run at most once in each period of this length, counted in UTC; a repeat exits with 75 (see -E)',
    },
    {
      name: 'time-zone',
      value: 'ZONE',
      help: 'with --once-per in whole days: count calendar days in this zone, such as Europe/Berlin',
    },
    { name: 'slot', value: 'NAME', help: 'run at most once for this name, such as 2026-03; a repeat exits with 75' },
    { name: 'retry', help: 'with --once-per or --slot: a run that fails does not count, so a later call repeats it' },
    {
      name: 'retain',
      value: 'DURATION',
      help: "how long the key's slots are remembered after its last run (default: 7d, or two periods if longer)",
    },
    {
      name: 'overdue-after',
      value: 'DURATION',
      help: 'holdfast jobs reports the job as overdue when its last success is older than this',
    },
    { name: 'read', help: 'share the key with other --read commands, but not with a --write command' },
    { name: 'fenced', help: 'with --read: set HOLDFAST_READ_FENCE, with which a guard shuts out earlier writers' },
    { name: 'write', help: 'hold the key alone, once every --read command has ended' },
    { name: 'limit', value: 'N', help: 'let up to N commands run at the same time (default: 1)' },
    { name: 'max-hold', value: 'DURATION', help: 'terminate the command after this long, as if the lease were lost' },
    {
      name: 'min-hold',
      value: 'DURATION',
      help: 'keep the key locked for at least this long, even if the command exits sooner',
    },
    {
      name: 'lock-delay',
      value: 'DURATION',
      help: 'keep the key locked for this much longer if the lease is lost (default: 0s)',
    },
    {
      name: 'trust-restart',
      help: `${STORES_WITH.restartGrace}: skip the restart grace period; this can allow two holders (development only)`,
    },
    { name: 'fence-floor', value: 'N', help: 'the lowest fencing token to grant, for use after changing stores' },
    { name: 'label', value: 'TEXT', help: 'holder name shown by ls and show (default: host:pid)' },
    {
      name: 'cgroup',
      help: 'run the command in its own cgroup, so that no descendant can escape (Linux; needs a delegated cgroup)',
    },
    {
      name: 'no-inherit-store',
      help: 'hide the store URL from the command; a nested holdfast must then specify a store',
    },
    {
      name: 'metrics-file',
      value: 'FILE',
      choice: 'file',
      help: "write metrics to FILE (*.prom) for node_exporter's textfile collector",
    },
    METRICS_LISTEN,
    { name: 'quiet', short: 'q', help: 'print only errors and warnings' },
    {
      name: 'json-log',
      value: 'FILE',
      choice: 'file',
      help: 'append events to FILE as JSON lines; the last line records the outcome',
    },
    ...STORE,
    HELP,
  ],
  refused: { '-s': NO_SHARED, '--shared': NO_SHARED },
  notes: [
    'The command inherits stdin, stdout and stderr, and signals are forwarded to it. Its environment includes ' +
      'HOLDFAST_KEY, HOLDFAST_FENCE and HOLDFAST_STORE. It is not run through a shell, unless you use -c.',
    'If the lease cannot be renewed, the command and its descendants receive TERM, then KILL, before another ' +
      'process can acquire the key. holdfast then exits with 76.',
    'Not supported on Windows. In a container, start it under an init process (docker run --init, or tini).',
  ],
  examples: [
    ['holdfast run nightly -- ./backup.sh', 'run one backup at a time; a second call waits for the first'],
    ['holdfast run -n nightly -- ./backup.sh', 'skip this run if the previous one is still active (exit 75)'],
    [
      'holdfast run --wait 5m -E 0 --not-ready-exit-code 69 deploy -- make deploy',
      'wait up to five minutes, and exit with 0 if the key is still held',
    ],
    ['holdfast run k -- sh -c \'echo "$HOLDFAST_FENCE"\'', 'print the fencing token, which increases with each holder'],
    ['holdfast run --store redis://cache:6379 nightly -- ./backup.sh', 'run one backup at a time across all hosts'],
    ['holdfast run -n --once-per 1h report -- ./report.sh', 'run once an hour, however many hosts try'],
    [
      'holdfast run --slot 2026-03 --retain 62d --retry invoices -- ./invoices.sh',
      'run until it has succeeded once for March',
    ],
    ['holdfast run --read catalog -- ./export.sh', 'run beside other readers, but never during --write'],
    ['holdfast run --limit 5 exports -- ./export.sh', 'run up to five exports at a time'],
    ['holdfast run --ttl 30s --grace 10s k -- ./worker', 'allow ten seconds for cleanup if renewal fails'],
  ],
}

/** Selects options of `run` for a command in which they have the same meaning. */
export const runOptions = (...names: string[]): OptionSpec[] => RUN.options.filter(({ name }) => names.includes(name))
