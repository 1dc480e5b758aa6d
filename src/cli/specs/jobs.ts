import { isBareZero, parseDuration, parseDurationOrForever } from '../../connect/duration.js'
import type * as job from '../../jobs/schedule/options.js'
import { MAX_RETAIN_MS } from '../../jobs/slot-record.js'
import { usageError } from '../exit.js'
import { integer, oneOf, positiveDuration } from '../parser/flags.js'
import { SLOT_FLAGS, SUPERVISE_FLAGS } from './run.js'
import { type CommandSpec, type Flags, HELP, type OptionSpec, STORE } from './spec.js'

// The types keep these equal to the library's limits. Importing them would load the scheduler for every command.
const MAX_RETRIES: typeof job.MAX_RETRIES = 1_000
const MIN_CATCH_UP_MS: typeof job.MIN_CATCH_UP_MS = 1_000
const MIN_IDLE_POLL_MS: typeof job.MIN_IDLE_POLL_MS = 1_000

function parseIdlePoll(flag: string, text: string): number {
  if (text === 'never') return Number.POSITIVE_INFINITY
  const ms = isBareZero(text) ? 0 : parseDurationOrForever(flag, text)
  if (ms >= MIN_IDLE_POLL_MS) return ms
  throw usageError(`${flag} must be at least 1s; to send nothing between runs, use ${flag} never`)
}

function parseCatchUp(flag: string, text: string): number {
  const ms = isBareZero(text) ? 0 : parseDurationOrForever(flag, text, MAX_RETAIN_MS)
  if (ms >= MIN_CATCH_UP_MS) return ms
  throw usageError(`${flag} must be at least 1s, because even a punctual run needs time to acquire the key`)
}

/** The options of `schedule()`. */
export const CRON_FLAGS = {
  timeZone: {
    name: 'time-zone',
    value: 'ZONE',
    help:
      "the IANA zone of the expression, such as Europe/Berlin (default: UTC, never the host's zone; a crontab may" +
      ' require it)',
  },
  catchUpMs: {
    name: 'catch-up',
    value: 'DURATION',
    parse: parseCatchUp,
    help:
      'how late a run may start, or a retry after a failure: at least 1s, or forever; never after the next time ' +
      '(default: 1h)',
    see: 'docs/reference/jobs.md#late-runs-and-retries',
  },
  retries: {
    name: 'retries',
    value: 'N',
    parse: integer(0, MAX_RETRIES),
    help:
      'how often a run that failed, lost its lease or died is started again; a shutdown uses up no retry ' +
      '(default: 0)',
    see: 'docs/reference/jobs.md#late-runs-and-retries',
  },
  retryDelayMs: {
    name: 'retry-delay',
    value: 'DURATION',
    parse: (flag: string, text: string) => positiveDuration(flag, text),
    help:
      'with --retries: the shortest pause before a retry, which doubles up to 30s; less than --catch-up (default:' +
      ' 1s)',
    see: 'docs/api/cron.md#scheduleoptions',
  },
  jitterMs: {
    name: 'jitter',
    value: 'DURATION',
    parse: (flag: string, text: string) => (isBareZero(text) ? 0 : parseDuration(flag, text)),
    help:
      'start up to this much later, at random, so that jobs spread over the hosts; at most half of the catch-up ' +
      'window is used (default: 0s)',
  },
  skipWhileRunning: {
    name: 'skip-while-running',
    help: 'with --max-hold: skip the times that come during a run, instead of starting late or missing them',
    see: 'docs/guides/scheduled-jobs.md#when-a-time-is-missed',
  },
  recordErrors: {
    name: 'record-output',
    help: SLOT_FLAGS.recordErrors.help,
  },
  idlePollMs: {
    name: 'idle-poll',
    value: 'DURATION',
    parse: parseIdlePoll,
    help: 'how often to look for triggers between runs: at least 1s, or never (default: 4.8s)',
    see: 'docs/reference/jobs.md#idle-schedules',
  },
} satisfies Flags

function parseHook(flag: string, text: string): string {
  // An unset variable must not silence the alerts.
  if (text.trim() === '') throw usageError(`${flag} is empty; give a shell command, or omit the option`)
  return text
}

function parseDirectory(flag: string, text: string): string {
  if (text === '') throw usageError(`${flag} is empty; give a directory, or omit the option`)
  return text
}

const LEFTOVERS = ['wait', 'kill', 'leave'] as const

export const CRON_PROCESS_FLAGS = {
  path: {
    name: 'file',
    value: 'FILE',
    choice: 'file',
    help: 'run every line of this crontab, instead of one command; HUP reloads it',
    see: 'docs/guides/crontab.md',
  },
  isSystem: {
    name: 'system',
    needs: ['file'],
    help: 'with --file: the lines have a user column, as in /etc/crontab, which must name the user who runs holdfast',
  },
  isWatching: {
    name: 'watch',
    needs: ['file'],
    help: 'with --file: reload the file when it changes',
    see: 'docs/guides/crontab.md#reloading',
  },
  directory: {
    name: 'chdir',
    value: 'DIR',
    choice: 'file',
    needs: ['file'],
    parse: parseDirectory,
    help: 'with --file: start the commands in this directory (default: HOME, or / if that does not exist)',
  },
  prefixesOutput: {
    name: 'prefix-output',
    help: "write the commands' output as whole lines that begin with [KEY]; lines over 64 KiB may be split",
  },
  isDryRun: {
    name: 'dry-run',
    help: "print each job's key, zone, next three times and settings; needs no store or command",
    see: 'docs/guides/crontab.md#settings-for-one-job',
  },
  isStrict: {
    name: 'strict',
    needs: ['dry-run'],
    help: 'with --dry-run: exit with 1 if there is a warning, other than that of a star that repeats a job',
  },
  maxRunningJobs: {
    name: 'max-running',
    value: 'N',
    parse: integer(1, 1_000_000),
    help: 'how many jobs this process runs at once; the others wait or run elsewhere (default: no limit)',
    see: 'docs/reference/jobs.md#many-jobs-in-one-process',
  },
  drainMs: {
    name: 'drain',
    value: 'DURATION',
    parse: (flag: string, text: string) => positiveDuration(flag, text),
    help: 'on TERM, let running commands finish for this long; a second signal stops them',
  },
  leftovers: {
    name: 'leftovers',
    value: 'ACTION',
    choice: LEFTOVERS,
    parse: oneOf(LEFTOVERS),
    help: 'for processes that a command leaves running: wait, kill or leave (default: wait)',
    see: 'docs/reference/cli.md#background-work',
  },
  onFailure: {
    name: 'on-failure',
    value: 'TEXT',
    parse: parseHook,
    help: 'run TEXT with /bin/sh -c when a last attempt has failed, was lost or died, or a time was missed',
    see: 'docs/reference/cli.md#hooks',
  },
  onSuccess: {
    name: 'on-success',
    value: 'TEXT',
    parse: parseHook,
    help: 'run TEXT with /bin/sh -c after each run that succeeded',
  },
} satisfies Flags

export const CRON: CommandSpec = {
  name: 'cron',
  usage: 'holdfast cron [options] <key> <expr> -- <command> [args…]',
  summary: 'run a command on a schedule, on one of several hosts',
  positionals: ['key', 'cron expression'],
  required: 2,
  optionalWith: ['file', 'dry-run'],
  choice: 'key',
  wraps: true,
  extraHint: " (quote the expression, as in '30 2 * * *')",
  lastPattern: /^\s*(?:(?:CRON_)?TZ=\S+\s+)?(?:@|\S+(?:\s+\S+){4,5}\s*$)/,
  refused: {
    '--retry': 'is an option of run; for cron, use --retries N',
    '--timeout': 'is not an option of cron; to limit a run, use --max-hold DURATION',
    '--tz': 'is not an option of cron; use --time-zone ZONE',
  },
  options: [...[CRON_FLAGS, CRON_PROCESS_FLAGS, SUPERVISE_FLAGS].flatMap<OptionSpec>(Object.values), ...STORE, HELP],
  notes: [
    '<expr> has five fields, six with seconds first, or is a nickname such as @daily or an interval such as ' +
      '"@every 45m", which counts from 1970 in UTC. At each planned time, ' +
      'one host runs the command as holdfast run does, with HOLDFAST_PLANNED_AT and HOLDFAST_ATTEMPT set. If the ' +
      'store is unreachable or the key is held, the run starts late, or is recorded as missed.',
    'TERM, INT, HUP and QUIT are forwarded to a running command and end the schedule. The exit code is then 0, ' +
      'unless that command failed or lost its lease.',
    'With --file, give no key, expression or command. A comment such as "# name: backup" before a line gives its ' +
      'key, and CRON_TZ its zone. The other options apply to every line, but a comment such as ' +
      '"# holdfast: retries=2 max-hold=1h" overrides them for one.',
    'A hook gets HOLDFAST_KEY, HOLDFAST_OUTCOME, HOLDFAST_PLANNED_AT and, if known, HOLDFAST_EXIT_CODE. Its ' +
      "stdin has the end of the run's output, if that ran here. It is killed after 30s.",
  ],
  examples: [
    ["holdfast cron --time-zone Europe/Berlin backup '30 2 * * *' -- ./backup.sh", 'start this on every host'],
    ['holdfast cron --retries 2 --catch-up 6h report @daily -- ./report.sh', 'start by 06:00 UTC, try three times'],
    ["holdfast cron poll '@every 45m' -- ./poll.sh", 'keep an even interval across hosts and restarts'],
    ['holdfast cron --file jobs.crontab --drain 10m --on-failure ./alert.sh', 'run a crontab, and report failures'],
  ],
}

export const JOBS_FLAGS = {
  isCheck: {
    name: 'check',
    help: 'exit with 1 if a job has failed, is overdue or cannot be read, or if there is none',
  },
  expect: {
    name: 'expect',
    value: 'KEY',
    repeatable: true,
    needs: ['check', 'metrics'],
    help: 'with --check or --metrics: count this job as failed if it has no history, whatever the prefix; repeatable',
  },
  metrics: {
    name: 'metrics',
    help: 'print Prometheus metrics; not with --json',
    see: 'docs/reference/monitoring.md#jobs-in-the-store',
  },
  json: { name: 'json', help: 'print a JSON array of JobStatus', see: 'docs/api/holdfast.md#jobstatus' },
} satisfies Flags

export const JOBS: CommandSpec = {
  name: 'jobs',
  usage: 'holdfast jobs [options] [prefix]',
  summary: 'list scheduled jobs and their last runs',
  positionals: ['prefix'],
  required: 0,
  wraps: false,
  options: [...Object.values(JOBS_FLAGS), ...STORE, HELP],
  notes: [
    'Lists the jobs of holdfast cron, run --once-per and run --slot, and of schedule() and once() in the library. ' +
      'It only reads, and works even if no process of a job is running.',
  ],
  examples: [
    ['holdfast jobs', 'show the state of every job'],
    ['holdfast jobs --check billing:', 'check the jobs whose keys begin with billing:'],
    ['holdfast jobs --check --expect backup', 'also fail if the store does not know the job backup'],
  ],
}

export const HISTORY_FLAGS = {
  isClear: { name: 'clear', help: 'delete the history; slots that have run stay used, and failed ones count as done' },
  futureSlots: {
    name: 'future-slots',
    needs: ['clear'],
    help: 'with --clear: also free the times that a clock that was ahead has used',
    see: 'docs/reference/jobs.md#wrong-clocks',
  },
  json: {
    name: 'json',
    help: 'print a JobStatus as JSON, or null; with --clear, print key, cleared and any pause',
    see: 'docs/api/holdfast.md#jobstatus',
  },
} satisfies Flags

export const HISTORY: CommandSpec = {
  name: 'history',
  usage: 'holdfast history [options] <key>',
  summary: 'show the last runs of a job; exit 1 if it has none',
  positionals: ['key'],
  required: 1,
  wraps: false,
  options: [...Object.values(HISTORY_FLAGS), ...STORE, HELP],
  notes: [
    'Shows the last ten runs, newest first. It explains a job that has failed or is overdue, and how to recover.',
  ],
  examples: [
    ['holdfast history backup', 'find out whether the job ran last night, and why not'],
    ['holdfast history --clear backup', 'stop reporting a job that has been removed'],
  ],
}
