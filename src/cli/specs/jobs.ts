import { runOptions } from './run.js'
import { type CommandSpec, HELP, STORE } from './spec.js'

export const CRON: CommandSpec = {
  name: 'cron',
  usage: 'holdfast cron [options] <key> <expr> -- <command> [args…]',
  summary: 'run a command on a schedule, on one of several hosts',
  positionals: ['key', 'cron expression'],
  required: 2,
  choice: 'key',
  wraps: true,
  extraHint: " (quote the expression, as in '30 2 * * *')",
  lastPattern: /^\s*(?:(?:CRON_)?TZ=\S+\s+)?(?:@|\S+(?:\s+\S+){4,5}\s*$)/,
  refused: {
    '--retry': 'is an option of run; for cron, use --retries N',
    '--timeout': 'is not an option of cron; to limit a run, use --max-hold DURATION',
    '--tz': 'is not an option of cron; use --time-zone ZONE',
  },
  options: [
    { name: 'time-zone', value: 'ZONE', help: 'the zone of the expression, such as Europe/Berlin (default: UTC)' },
    {
      name: 'catch-up',
      value: 'DURATION',
      help: 'how late a run may start, or a retry after a failure, or forever; never after the next time (default: 1h)',
    },
    { name: 'retries', value: 'N', help: 'how often a run that failed or died is started again (default: 0)' },
    ...runOptions('ttl', 'command', 'grace', 'max-hold', 'lock-delay', 'trust-restart', 'fence-floor', 'label'),
    ...runOptions('cgroup', 'no-inherit-store', 'metrics-listen', 'quiet', 'json-log'),
    ...STORE,
    HELP,
  ],
  notes: [
    '<expr> has five fields, six with seconds first, or is a nickname such as @daily. At each planned time, ' +
      'one host runs the command as holdfast run does, with HOLDFAST_PLANNED_AT and HOLDFAST_ATTEMPT set. If the ' +
      'store is unreachable or the key is held, the run starts late, or is recorded as missed.',
    'TERM, INT, HUP and QUIT are forwarded to a running command and end the schedule. The exit code is then 0, ' +
      'unless that command failed or lost its lease.',
  ],
  examples: [
    ["holdfast cron --time-zone Europe/Berlin backup '30 2 * * *' -- ./backup.sh", 'start this on every host'],
    ['holdfast cron --retries 2 --catch-up 6h report @daily -- ./report.sh', 'start by 06:00 UTC, try three times'],
  ],
}

export const JOBS: CommandSpec = {
  name: 'jobs',
  usage: 'holdfast jobs [options] [prefix]',
  summary: 'list scheduled jobs and their last runs',
  positionals: ['prefix'],
  required: 0,
  wraps: false,
  options: [
    { name: 'check', help: 'exit with 1 if a job has failed, is overdue or cannot be read, or if there is none' },
    {
      name: 'expect',
      value: 'KEY',
      repeatable: true,
      help: 'with --check or --metrics: this job must exist; repeatable',
    },
    { name: 'metrics', help: 'print Prometheus metrics' },
    { name: 'json', help: 'print a JSON array' },
    ...STORE,
    HELP,
  ],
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

export const HISTORY: CommandSpec = {
  name: 'history',
  usage: 'holdfast history [options] <key>',
  summary: 'show the last runs of a job; exit 1 if it has none',
  positionals: ['key'],
  required: 1,
  wraps: false,
  options: [
    { name: 'clear', help: 'delete the history of a retired job; slots that have run stay used' },
    { name: 'future-slots', help: 'with --clear: also free the times that a clock that was ahead has used' },
    { name: 'json', help: 'print a JSON object, or null' },
    ...STORE,
    HELP,
  ],
  notes: [
    'Shows the last ten runs, newest first. It explains a job that has failed or is overdue, and how to recover.',
  ],
  examples: [
    ['holdfast history backup', 'find out whether the job ran last night, and why not'],
    ['holdfast history --clear backup', 'stop reporting a job that has been removed'],
  ],
}
