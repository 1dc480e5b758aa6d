import { parseDuration, parseDurationOrForever } from '../../connect/duration.js'
import { MAX_FENCE_FLOOR } from '../../core/options.js'
import { MAX_RETAIN_MS } from '../../jobs/slot-record.js'
import type * as semaphore from '../../patterns/semaphore/semaphore.js'
import { STORES_WITH } from '../../util/stores-with.js'
import { bigInteger, integer, period, pickFlags, positiveDuration } from '../parser/flags.js'
import { type CommandSpec, type Flags, HELP, STORE } from './spec.js'

const NO_SHARED =
  'is not supported, because a plain run or -x does not wait for readers; ' +
  'use --read for readers and --write for every writer'
const MONTHLY_ADVICE = 'use --slot "$(date +%Y-%m)", or holdfast cron KEY @monthly'
/** The type keeps it equal to the library's limit, which `--help` need not load. */
const MAX_LIMIT: typeof semaphore.MAX_LIMIT = 10_000

const exitCode = integer(0, 255)
const parseWait = (flag: string, text: string): number => (text === '0' ? 0 : parseDurationOrForever(flag, text))
/** Reads a bare number such as `10` or `.5` as seconds, as flock does. */
const parseTimeout = (flag: string, text: string): number =>
  parseDurationOrForever(flag, /^(\d+|\d*\.\d+)$/.test(text) ? `${text.replace(/^\./, '0.')}s` : text)

/** The options of `once()`. */
export const SLOT_FLAGS = {
  everyMs: {
    name: 'once-per',
    value: 'DURATION',
    parse: period(MAX_RETAIN_MS / 2, MONTHLY_ADVICE),
    help:
      'run at most once in each period of this length, up to 1830d, counted in UTC; a repeat exits with 75 (see ' +
      '-E)',
    see: 'docs/reference/jobs.md#once-and-slots',
  },
  timeZone: {
    name: 'time-zone',
    value: 'ZONE',
    needs: ['once-per'],
    help: 'with --once-per in whole days: count calendar days in this IANA zone, such as Europe/Berlin',
  },
  slot: {
    name: 'slot',
    value: 'NAME',
    help: 'run at most once for this name, such as 2026-03; a repeat exits with 75, or with 1 if the run failed',
    see: 'docs/reference/jobs.md#once-and-slots',
  },
  retry: {
    name: 'retry',
    needs: ['once-per', 'slot'],
    help:
      'with --once-per or --slot: a run that fails does not count, so a later call repeats it; exit with 69 if a ' +
      'success cannot be recorded',
  },
  noRetry: {
    name: 'no-retry',
    needs: ['once-per', 'slot'],
    help: 'with --slot: a run that failed counts as done, so a repeat exits with 75',
  },
  retainMs: {
    name: 'retain',
    value: 'DURATION',
    parse: period(MAX_RETAIN_MS),
    needs: ['once-per', 'slot'],
    help:
      "how long slots are remembered after the key's last run, from two periods to 3660d (default: 400d for " +
      '--slot, else 7d or two periods)',
  },
  recordErrors: {
    name: 'record-output',
    help:
      "store the last 2 KB of a failed run's output, which can contain secrets, for holdfast history; the command" +
      ' then writes to pipes',
    needs: ['once-per', 'slot'],
  },
  overdueAfterMs: {
    name: 'overdue-after',
    value: 'DURATION',
    parse: period(MAX_RETAIN_MS),
    needs: ['once-per', 'slot'],
    help:
      'holdfast jobs reports the job as overdue when its last success is older than this, from one period to ' +
      '3660d',
  },
} satisfies Flags

export const WAIT_FLAGS = {
  waitMs: {
    name: 'wait',
    value: 'DURATION',
    parse: parseWait,
    help: 'how long to wait for the key, or forever (default: forever)',
  },
  timeoutMs: {
    name: 'timeout',
    short: 'w',
    value: 'SECONDS',
    parse: parseTimeout,
    help: 'like --wait, but a bare number is seconds, as in flock',
  },
  waitForStore: {
    name: 'wait-for-store',
    help: 'also wait for a store that is not reachable yet, instead of exiting with 69',
  },
  noWait: { name: 'no-wait', short: 'n', help: 'try once, and exit with 75 if the key is held' },
  nonblock: { name: 'nonblock', help: 'the same as --no-wait, as in flock' },
} satisfies Flags

export const RUN_FLAGS = {
  ttlMs: {
    name: 'ttl',
    value: 'DURATION',
    parse: parseDuration,
    help: 'lease duration; the lease is renewed while the command runs (default: 10s)',
    see: 'docs/guides/ttl-and-shutdown.md',
  },
  ...WAIT_FLAGS,
  exclusive: { name: 'exclusive', short: 'x', help: 'take an exclusive lock, as in flock; this is the default' },
  command: {
    name: 'command',
    short: 'c',
    value: 'TEXT',
    help: 'run TEXT with /bin/sh -c, instead of a command after --',
  },
  conflictExitCode: {
    name: 'conflict-exit-code',
    short: 'E',
    value: 'N',
    parse: exitCode,
    help:
      'exit with N (0 to 255) instead of 75 if the key is still held when the wait ends; with 0, --quiet does not' +
      ' report that',
  },
  notReadyExitCode: {
    name: 'not-ready-exit-code',
    value: 'N',
    parse: exitCode,
    help: 'exit with N if the store is not ready when the wait ends (default: as -E, but 69 for -E 0)',
  },
  graceMs: {
    name: 'grace',
    value: 'DURATION',
    parse: parseDuration,
    help: 'time from TERM to KILL (default: the smaller of 5s and a fifth of the TTL)',
    see: 'docs/reference/run.md#lease-loss',
  },
  ...SLOT_FLAGS,
  read: {
    name: 'read',
    help: 'share the key with other --read commands, up to 64 in all, but not with a --write command',
    see: 'docs/guides/semaphores.md#readers-and-writers',
  },
  fencedReads: {
    name: 'fenced',
    help: 'with --read: set HOLDFAST_READ_FENCE, with which a guard shuts out earlier writers',
  },
  write: { name: 'write', help: 'hold the key alone, once every --read command has ended' },
  limit: {
    name: 'limit',
    value: 'N',
    parse: integer(1, MAX_LIMIT),
    help: 'let up to N commands run at the same time (default: 1)',
  },
  maxHoldMs: {
    name: 'max-hold',
    value: 'DURATION',
    parse: positiveDuration,
    help: 'terminate the command after this long, as if the lease were lost',
  },
  minHoldMs: {
    name: 'min-hold',
    value: 'DURATION',
    parse: parseDuration,
    help: 'once the command has started, keep the key locked for at least this long, even if it exits sooner',
  },
  lockDelayMs: {
    name: 'lock-delay',
    value: 'DURATION',
    parse: parseDuration,
    help: 'keep the key locked for this much longer if the lease is lost, to cover writes in flight (default: 0s)',
  },
  trustRestart: {
    name: 'trust-restart',
    help: `${STORES_WITH.restartGrace}: skip the restart grace period; this can allow two holders`,
    see: 'docs/stores/README.md#restart-grace-period',
  },
  fenceFloor: {
    name: 'fence-floor',
    value: 'N',
    parse: bigInteger(0, MAX_FENCE_FLOOR),
    help: 'the lowest fencing token to grant, for use after changing stores',
    see: 'docs/stores/changing-stores.md',
  },
  label: { name: 'label', value: 'TEXT', help: 'holder name shown by ls and show (default: host:pid)' },
  cgroup: {
    name: 'cgroup',
    help: 'run the command in its own cgroup, so that no descendant can escape (Linux; needs a delegated cgroup)',
    see: 'docs/reference/run.md#limits',
  },
  noInheritStore: {
    name: 'no-inherit-store',
    help: 'hide the store URL from the command; a nested holdfast must then specify a store',
  },
  metricsFile: {
    name: 'metrics-file',
    value: 'FILE',
    choice: 'file',
    help: "write metrics to FILE (*.prom) for node_exporter's textfile collector",
    see: 'docs/reference/monitoring.md',
  },
  metricsListen: {
    name: 'metrics-listen',
    value: 'ADDRESS',
    help: 'serve /metrics for Prometheus, /healthz and /readyz on PORT (of 127.0.0.1) or HOST:PORT',
    see: 'docs/reference/monitoring.md#long-running-commands',
  },
  quiet: { name: 'quiet', short: 'q', help: 'print only errors and warnings' },
  jsonLog: {
    name: 'json-log',
    value: 'FILE',
    choice: 'file',
    help: 'append events to FILE as JSON lines; the last line records the outcome',
    see: 'docs/reference/run.md#json-log',
  },
} satisfies Flags

/** The flags of `run` that mean the same for `cron` and `elect`. */
export const SUPERVISE_FLAGS = pickFlags(
  RUN_FLAGS,
  'ttlMs',
  'command',
  'graceMs',
  'maxHoldMs',
  'lockDelayMs',
  'trustRestart',
  'fenceFloor',
  'label',
  'cgroup',
  'noInheritStore',
  'metricsListen',
  'quiet',
  'jsonLog',
)

export const RUN: CommandSpec = {
  name: 'run',
  usage: 'holdfast run [options] <key> -- <command> [args…]',
  summary: 'hold the lease on <key> while a command runs',
  positionals: ['key'],
  required: 1,
  choice: 'key',
  wraps: true,
  options: [...Object.values(RUN_FLAGS), ...STORE, HELP],
  refused: { '-s': NO_SHARED, '--shared': NO_SHARED },
  notes: [
    'The command inherits stdin, stdout and stderr, and signals are forwarded to it. Its environment includes ' +
      'HOLDFAST_KEY, HOLDFAST_FENCE and HOLDFAST_STORE. It is not run through a shell, unless you use -c.',
    'If the lease cannot be renewed, the command and its descendants receive TERM, then KILL, before another ' +
      'process can acquire the key. holdfast then exits with 76.',
    'The default lease file serves one user on one host. --once-per and --slot require --store or HOLDFAST_STORE, ' +
      'and so does every run if CI is set, or if DATABASE_URL or REDIS_URL names a server.',
    'Not supported on Windows. In a container, start it under an init process (docker run --init, or tini).',
  ],
  examples: [
    ['holdfast run nightly -- ./backup.sh', 'run one backup at a time; a second call waits for the first'],
    ['holdfast run -n nightly -- ./backup.sh', 'skip this run if the previous one is still active (exit 75)'],
    [
      'holdfast run --wait 5m -E 0 deploy -- make deploy',
      'wait up to five minutes, and exit with 0 if the key is still held',
    ],
    ['holdfast run k -- sh -c \'echo "$HOLDFAST_FENCE"\'', 'print the fencing token, which increases with each holder'],
    ['holdfast run --store redis://cache:6379 nightly -- ./backup.sh', 'run one backup at a time across all hosts'],
    ['holdfast run -n --once-per 1h report -- ./report.sh', 'run once an hour, however many hosts try'],
    ['holdfast run --slot 2026-03 --retry invoices -- ./invoices.sh', 'run until it has succeeded once for March'],
    ['holdfast run --read catalog -- ./export.sh', 'run beside other readers, but never during --write'],
    ['holdfast run --limit 5 exports -- ./export.sh', 'run up to five exports at a time'],
    ['holdfast run --ttl 30s --grace 10s k -- ./worker', 'allow ten seconds for cleanup if renewal fails'],
  ],
}
