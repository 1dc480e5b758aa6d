/**
 * Counts the store calls and bytes of one scheduled run, by call and kind of record. It uses virtual time, so its
 * figures repeat exactly.
 */
import assert from 'node:assert/strict'
import { virtualEnvironment } from '../lab/simulation/index.js'
import { table } from '../scripts/results/table.js'
import { type Clock, createLeases, type Key, type Store, sleep } from '../src/index.js'
import { schedule } from '../src/jobs/schedule/index.js'
import { memoryServer } from '../src/stores/memory.js'

export const summary = 'store calls and bytes for one run of an every-minute job, in virtual time: [REPLICAS...]'

const JOBS = 20
const WORK_MS = 100
const ONE_WAY_MS = 1
/** The histories and archives are full after this many runs. */
const FILL_MINUTES = 110
const MINUTES = 20
const METHODS = ['acquire', 'renew', 'release', 'inspect', 'readRecord', 'writeRecord', 'peekRecord'] as const

interface Call {
  /** The method and the kind of record. */
  readonly name: string
  readonly bytes: number
}

/** Fences count as one digit. */
const sizeOf = (value: unknown): number =>
  JSON.stringify(value, (_name, each) => (typeof each === 'bigint' ? 0 : each))?.length ?? 0

function metered(inner: Store, clock: Clock, onCall: (call: Call) => void): Store {
  const methods = METHODS.map((method) => [
    method,
    async (...args: [Key | { key: Key }, unknown]) => {
      const key = 'key' in args[0] ? args[0].key : args[0]
      await sleep(clock, ONE_WAY_MS)
      const reply = await (inner[method] as (...args: unknown[]) => Promise<unknown>)(...args)
      onCall({
        name: `\`${method}\`, ${/#holdfast-([a-z]+)/.exec(key.name)?.[1] ?? 'job'}`,
        bytes: sizeOf(reply) + (method === 'writeRecord' ? sizeOf(args[1]) : 0),
      })
      await sleep(clock, ONE_WAY_MS)
      return reply
    },
  ])
  return { ...inner, ...Object.fromEntries(methods) }
}

/** Returns the calls of all replicas during `MINUTES`. */
async function measure(replicas: number): Promise<Call[]> {
  const world = virtualEnvironment('cost', { wallMs: Date.parse('2030-01-10T02:00:30Z') })
  const server = memoryServer({ environment: world })
  const calls: Call[] = []
  let runs = 0
  for (let index = 0; index < replicas; index++) {
    const label = `r${index}`
    const environment = world.machine(label, { wallMs: world.clock.wall() })
    const store = metered(server.connect(), environment.clock, (call) => calls.push(call))
    const leases = createLeases(store, { label, environment })
    for (let job = 0; job < JOBS; job++)
      schedule(leases, `job${job}`, { cron: '* * * * *' }, () => {
        runs++
        return sleep(environment.clock, WORK_MS)
      })
  }
  await world.advance(FILL_MINUTES * 60_000)
  calls.length = 0
  runs = 0
  await world.advance(MINUTES * 60_000)
  assert.equal(runs, JOBS * MINUTES, 'each job must run once a minute')
  return calls
}

/** Formats the number of calls and the kilobytes for one run. */
function perRun(calls: readonly Call[], digits: number): string[] {
  const bytes = calls.reduce((sum, call) => sum + call.bytes, 0)
  return [calls.length, bytes / 1_000].map((total) => (total / (JOBS * MINUTES)).toFixed(digits))
}

export async function run(args: readonly string[]): Promise<void> {
  if (!args.every((arg) => /^[1-9]\d*$/.test(arg))) throw new Error(`usage: ${summary}`)
  const counts = args.length > 0 ? args : ['1', '3', '10']
  const results: Call[][] = []
  for (const replicas of counts) results.push(await measure(Number(replicas)))

  console.log(`One run of an every-minute job with full records, averaged over ${JOBS} jobs and ${MINUTES} minutes.`)
  console.log("Bytes are the store's replies and the written records, as JSON.\n")
  const totals = results.map((calls, index) => [`${counts[index]}`, ...perRun(calls, 1)])
  console.log(table(['Replicas', 'Store calls', 'Records moved, kB'], totals))

  const names = [...new Set(results.flat().map(({ name }) => name))].sort()
  const only = (name: string, calls: Call[]) => calls.filter((call) => call.name === name)
  const rows = names.map((name) => [name, ...results.flatMap((calls) => perRun(only(name, calls), 2))])
  console.log('\nBy call and record, for each number of replicas\n')
  console.log(table(['Call, record', ...counts.flatMap((count) => [`${count}: calls`, `${count}: kB`])], rows))
}
