import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type { Leases } from '../src/index.js'
import { medianOf } from './support/median.js'

export const summary = 'CPU time of a lease on SQLite, on a free and on a busy key: [another built checkout]'

const CALLERS = { 'free key': 1, 'busy key': 50 }
const CALLS = 500
const ROUNDS = 15

async function open(checkout: string, path: string): Promise<Leases> {
  const load = (file: string) => import(pathToFileURL(resolve(checkout, 'dist/src', file)).href)
  return (await load('index.js')).createLeases((await load('stores/sqlite.js')).sqliteStore({ path }))
}

async function cpuPerCall(leases: Leases, callers: number): Promise<number> {
  const before = process.cpuUsage()
  const loop = async () => {
    for (let i = 0; i < CALLS / callers; i++) await leases.run('key', { waitMs: 60_000 }, () => setImmediate())
  }
  await Promise.all(Array.from({ length: callers }, loop))
  const { user, system } = process.cpuUsage(before)
  return (user + system) / CALLS
}

export async function run([checkout]: readonly string[]): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-bench-'))
  const current = await open(fileURLToPath(new URL('../..', import.meta.url)), join(directory, 'current.db'))
  const other = checkout === undefined ? undefined : await open(checkout, join(directory, 'other.db'))
  for (const [name, callers] of Object.entries(CALLERS)) {
    const [times, ratios]: [number[], number[]] = [[], []]
    for (let round = 0; round < ROUNDS; round++) {
      const time = await cpuPerCall(current, callers)
      times.push(time)
      if (other) ratios.push(time / (await cpuPerCall(other, callers)))
    }
    const comparison = other ? `, ${medianOf(ratios).median.toFixed(2)} of the other checkout` : ''
    console.log(`${name}: ${medianOf(times).median.toFixed(0)} µs${comparison}`)
  }
  await Promise.all([current.close(), other?.close()])
  rmSync(directory, { recursive: true })
}
