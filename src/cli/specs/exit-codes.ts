import { EXIT } from '../exit.js'

export interface ExitCode {
  readonly code: string
  /** The commands that can return this code. If omitted, all of them can. */
  readonly commands?: readonly string[]
  /** Backticks mark code. */
  readonly meaning: string
}

/** The commands that use a store, other than `run`, `cron`, `elect` and `dashboard`. */
const STORE_COMMANDS = [
  'jobs',
  'history',
  'pause',
  'resume',
  'trigger',
  'stop',
  'leader',
  'acquire',
  'renew',
  'release',
  'ls',
  'show',
  'revoke',
  'doctor',
  'tune',
  'torture',
]
const OFFLINE_COMMANDS = ['schema', 'fence', 'simulate', 'completion', 'help']

/** Exit codes for `--help`, the manual page and docs/api/cli.md. */
export const EXIT_CODES: readonly ExitCode[] = [
  {
    code: "the command's own",
    commands: ['run', 'cron', 'elect'],
    meaning: 'the command exited while the lease was still held',
  },
  {
    code: '128 + n',
    commands: [
      'run',
      'trigger',
      'stop',
      'leader',
      'acquire',
      'ls',
      'show',
      'revoke',
      'doctor',
      'simulate',
      'tune',
      'torture',
    ],
    meaning: 'signal n ended the command, wait, watch, prompt or simulation (129: HUP, 130: INT, 137: KILL, 143: TERM)',
  },
  {
    code: `${EXIT.ok}`,
    commands: ['cron', 'elect', 'dashboard', ...STORE_COMMANDS, ...OFFLINE_COMMANDS],
    meaning: 'success',
  },
  { code: `${EXIT.no}`, commands: ['run'], meaning: 'an earlier run for the name of `--slot` did not succeed' },
  { code: `${EXIT.no}`, commands: ['cron'], meaning: '`--dry-run --strict` found a warning' },
  { code: `${EXIT.no}`, commands: ['jobs'], meaning: '`--check` failed' },
  { code: `${EXIT.no}`, commands: ['history'], meaning: 'the job has no history' },
  { code: `${EXIT.no}`, commands: ['pause', 'resume', 'trigger', 'stop'], meaning: 'no job has the key' },
  {
    code: `${EXIT.no}`,
    commands: ['trigger'],
    meaning:
      'the job has no schedule, its hosts sleep too long, the planned time needs `--force` or, with `--wait`, ' +
      'the run failed or the trigger expired or was withdrawn',
  },
  {
    code: `${EXIT.no}`,
    commands: ['stop'],
    meaning: 'the job is not running and no trigger was withdrawn, or its runner has not recorded its start',
  },
  { code: `${EXIT.no}`, commands: ['leader', 'show'], meaning: 'the key is not held' },
  {
    code: `${EXIT.no}`,
    commands: ['revoke'],
    meaning: 'the key is not held, `--force` was not confirmed, or `--fence` freed nothing',
  },
  { code: `${EXIT.no}`, commands: ['tune'], meaning: '`--failover` cannot be met, or the command failed' },
  { code: `${EXIT.no}`, commands: ['simulate', 'torture'], meaning: 'a violation was found' },
  { code: `${EXIT.usage}`, meaning: 'invalid usage, or the store does not support the operation' },
  {
    code: `${EXIT.unavailable}`,
    commands: ['run', ...STORE_COMMANDS],
    meaning: 'the store is unavailable, so the state of the key is unknown',
  },
  { code: `${EXIT.unavailable}`, commands: ['run'], meaning: 'the store was not ready under `-E 0`' },
  { code: `${EXIT.software}`, meaning: 'internal error; set `HOLDFAST_DEBUG=1` for a stack trace' },
  {
    code: `${EXIT.output}`,
    commands: [...STORE_COMMANDS, ...OFFLINE_COMMANDS],
    meaning: 'writing to stdout failed, so the output is incomplete; a closed pipe is not an error',
  },
  {
    code: `${EXIT.held}`,
    commands: ['run', 'acquire', 'tune', 'torture'],
    meaning: 'the key was held or the store was not ready when the wait ended',
  },
  {
    code: `${EXIT.held}`,
    commands: ['run'],
    meaning: 'the slot of `--once-per` or `--slot` is used, or its job is paused',
  },
  { code: `${EXIT.held}`, commands: ['torture'], meaning: 'the test was inconclusive' },
  { code: `${EXIT.held}`, commands: ['pause', 'resume', 'trigger', 'stop'], meaning: 'the store was not ready' },
  {
    code: `${EXIT.held}`,
    commands: ['trigger'],
    meaning: 'the run was still pending or running when `--wait` ended, or eight triggers are waiting already',
  },
  {
    code: `${EXIT.held}`,
    commands: ['stop'],
    meaning: 'the run had not ended when `--wait` did, or a trigger that `--cancel-triggers` withdrew may still run',
  },
  {
    code: `${EXIT.lost}`,
    commands: ['run', 'cron', 'elect', 'renew', 'release', 'tune'],
    meaning: 'the lease was lost while the command ran, or before `renew` or `release`',
  },
  {
    code: `${EXIT.unsafe}`,
    commands: ['run', 'cron', 'elect', ...STORE_COMMANDS],
    meaning:
      'the store is unsafe: for example, a corrupt or foreign file, a network file system, a replica, ' +
      'Redis with eviction, or session locks behind a pooler',
  },
  {
    code: `${EXIT.notExecutable}, ${EXIT.notFound}`,
    commands: ['run', 'cron', 'elect', 'tune'],
    meaning: 'the command is not executable (126) or was not found (127)',
  },
]
