import { parseDuration } from '../../connect/duration.js'
import { DAY_MS } from '../../jobs/slot-record.js'
import { STORES_WITH } from '../../util/stores-with.js'
import { usageError } from '../exit.js'
import { type CommandSpec, type Flags, HELP, JSON_OPTION, STORE } from './spec.js'

function upToADay(flag: string, text: string): number {
  const ms = parseDuration(flag, text)
  if (ms > 0 && ms <= DAY_MS) return ms
  throw usageError(`${flag} must be between 1ms and 24h, but got ${JSON.stringify(text)}`)
}

export const TUNE_FLAGS = {
  durationMs: { name: 'duration', value: 'DURATION', parse: upToADay, help: 'how long to measure (default: 10s)' },
  failoverMs: {
    name: 'failover',
    value: 'DURATION',
    parse: upToADay,
    help:
      'the longest time for which a failed holder may keep a key locked; shortens the recommendation, but never ' +
      'below the minimum TTL',
  },
  trustRestart: {
    name: 'trust-restart',
    help:
      `${STORES_WITH.restartGrace}: skip the restart grace period, instead of waiting for up to a minute; ` +
      'this can allow two holders',
  },
} satisfies Flags

export const TUNE: CommandSpec = {
  name: 'tune',
  usage: 'holdfast tune [options] [-- <command> [args…]]',
  summary: 'measure renewals and pauses, and recommend a TTL',
  positionals: [],
  required: 0,
  wraps: true,
  options: [...Object.values(TUNE_FLAGS), { ...JSON_OPTION, help: 'print JSON' }, ...STORE, HELP],
  notes: [
    'Renews a trial lease on a unique key, at most 100 times per second. Run it on the host and as the user of your ' +
      'application: it creates the lease file or tables if they are missing.',
    'With a command, also measures the event loop and GC pauses of its Node.js processes. Its output goes to ' +
      'stderr. If it is still running at the end, it receives TERM, and KILL five seconds later.',
    'Exits with 1 if the command fails or --failover cannot be met. Ctrl-C prints the results so far.',
  ],
  examples: [
    ['holdfast tune --store redis://cache:6379', 'recommend a TTL for a server'],
    ['holdfast tune --duration 2s --failover 15s --json', 'check whether a failover can take 15 seconds or less'],
    ['holdfast tune --duration 5m -- node app.js', "include the application's pauses"],
  ],
}
