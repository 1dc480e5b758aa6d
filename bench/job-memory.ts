/**
 * Measures a job's heap after 10, 70 and 300 runs in virtual time. It counts what closing the replicas frees, which
 * leaves out the store.
 */
import assert from 'node:assert/strict'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { type VirtualEnvironment, virtualEnvironment } from '../lab/simulation/index.js'
import { table } from '../scripts/results/table.js'
import { type Clock, createLeases, type Store, sleep } from '../src/index.js'
import { schedule } from '../src/jobs/schedule/index.js'
import { type MemoryServer, memoryServer } from '../src/stores/memory.js'

export const summary = 'the heap that an every-minute job takes in each replica, in virtual time: [RUNS...]'

const JOBS = 50
const REPLICAS = 3
const GOAL_KB = 18
const METHODS = ['acquire', 'readRecord', 'peekRecord'] as const

function liveHeapBytes(): number {
  runInNewContext('gc(); gc()')
  return process.memoryUsage().heapUsed
}

/** Replies take a moment and are copies, as from a server. Otherwise the replicas would share the store's strings. */
function remote(inner: Store, clock: Clock): Store {
  const methods = METHODS.map((method) => [
    method,
    async (...args: unknown[]) => {
      const reply = await (inner[method] as (...args: unknown[]) => Promise<unknown>)(...args)
      await sleep(clock, 1)
      return structuredClone(reply)
    },
  ])
  return { ...inner, ...Object.fromEntries(methods) }
}

/** Resolves with the size of the heap halfway between two planned times, and closes the replicas. */
async function heapWithReplicas(world: VirtualEnvironment, server: MemoryServer, runs: number): Promise<number> {
  let started = 0
  const replicas = Array.from({ length: REPLICAS }, (_, index) => {
    const label = `web-${index}:12345`
    const environment = world.machine(label, { wallMs: world.clock.wall() })
    const leases = createLeases(remote(server.connect(), environment.clock), { label, environment })
    for (let job = 0; job < JOBS; job++) schedule(leases, `job${job}`, { cron: '* * * * *' }, () => void started++)
    return leases
  })
  await world.advance(runs * 60_000)
  assert.equal(started, JOBS * runs, 'each job must run once a minute')
  const bytes = liveHeapBytes()
  await world.runUntil(Promise.all(replicas.map((leases) => leases.close())))
  return bytes
}

/** Counts what closing the replicas frees, which leaves out the store's records and the compiled code. */
async function kilobytesPerJob(runs: number): Promise<number> {
  const world = virtualEnvironment('memory', { wallMs: Date.parse('2030-01-10T02:00:30Z') })
  const server = memoryServer({ environment: world })
  const withReplicas = await heapWithReplicas(world, server, runs)
  await world.advance(60_000)
  const freed = withReplicas - liveHeapBytes()
  assert.ok(server.size() >= JOBS, 'the store must keep its records until both sizes are known')
  return freed / (JOBS * REPLICAS) / 1_000
}

export async function run(args: readonly string[]): Promise<void> {
  if (!args.every((arg) => /^[1-9]\d*$/.test(arg))) throw new Error(`usage: ${summary}`)
  // Compiled code is in the heap too, and V8 would discard some of it between two readings.
  for (const flag of ['--expose-gc', '--no-flush-bytecode', '--no-opt', '--no-maglev']) setFlagsFromString(flag)
  // This round compiles the code.
  await kilobytesPerJob(10)
  const results: (readonly [runs: number, kilobytes: number])[] = []
  for (const runs of args.length > 0 ? args.map(Number) : [10, 70, 300])
    results.push([runs, await kilobytesPerJob(runs)])

  console.log(`The live heap of one every-minute job in one replica, averaged over ${JOBS} jobs on ${REPLICAS}.\n`)
  const rows = results.map(([runs, kilobytes]) => [String(runs), kilobytes.toFixed(1)])
  console.log(table(['Runs so far', 'Heap for a job, kB'], rows))
  const isMet = results.every(([, kilobytes]) => kilobytes <= GOAL_KB)
  console.log(`\ngoal: a job takes at most ${GOAL_KB} kB; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
