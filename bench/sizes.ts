import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Leases } from '../src/index.js'
import { memoryServer } from '../src/stores/memory.js'
import { formatNumber, table } from './support/table.js'

export const summary = 'CPU time and the longest block at one and ten times a size, on the memory store'

/** Prepares a case, and returns the part that is measured. */
type Case = (size: number, leases: Leases, other: Leases) => Promise<() => Promise<unknown>>

const times = <T>(length: number, each: (index: number) => T): T[] => Array.from({ length }, (_, index) => each(index))

const CASES: readonly (readonly [name: string, size: number, prepare: Case])[] = [
  [
    'Readers with their own labels',
    300,
    async (size, leases) => () =>
      Promise.all(times(size, (index) => leases.readWrite('k').read.run({ label: `reader ${index}` }, () => {}))),
  ],
  [
    'Readers that wait for a writer',
    5_000,
    async (size, leases, other) => {
      const writer = await other.readWrite('k').write.acquire()
      const readers = times(size, () => leases.readWrite('k').read.run(() => {}))
      await sleep(100)
      return () => Promise.all([writer.release(), ...readers])
    },
  ],
  [
    'Calls that wait a second for a held key',
    2_000,
    async (size, leases, other) => {
      const holder = await other.acquire('k')
      const refuse = (error: { code: string }) => (error.code === 'ERR_LEASE_HELD' ? null : Promise.reject(error))
      const wait = () => leases.acquire('k', { waitMs: 1_000 }).catch(refuse)
      return () => Promise.all(times(size, wait)).then(() => holder.release())
    },
  ],
  [
    'Spaces in a recorded error',
    12_000,
    async (size, leases) => {
      const error = new Error(`failed\n${' '.repeat(size)}x`)
      // The stack keeps the original message.
      void error.stack
      error.message = 'changed'
      return () => leases.once('k', { slot: 'a', recordErrors: true }, () => Promise.reject(error)).catch(() => {})
    },
  ],
]

async function measure(size: number, prepare: Case): Promise<{ cpuMs: number; blockMs: number }> {
  const server = memoryServer()
  await using leases = createLeases(server.connect())
  await using other = createLeases(server.connect())
  const work = await prepare(size, leases, other)
  const delays = monitorEventLoopDelay({ resolution: 1 })
  delays.enable()
  await sleep(5)
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  await sleep(5)
  delays.disable()
  return { cpuMs: (user + system) / 1_000, blockMs: delays.max / 1e6 }
}

export async function run(): Promise<void> {
  const rows: string[][] = []
  for (const [name, size, prepare] of CASES) {
    // The first run warms up the code.
    await measure(size, prepare)
    const [small, large] = [await measure(size, prepare), await measure(10 * size, prepare)]
    rows.push([name, ...[10 * size, large.cpuMs, large.cpuMs / small.cpuMs, large.blockMs].map(formatNumber)])
  }
  console.log(table(['Case', 'Size', 'CPU ms', 'CPU × a tenth', 'Longest block ms'], rows))
}
