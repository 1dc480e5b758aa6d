import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { type Environment, sleep } from '../../../src/runtime/environment.js'
import type { Key } from '../../../src/store.js'
import { type CasBackend, type CasEntry, casStore, keyHash } from '../../../src/stores/cas.js'

/** An in-memory server for the compare-and-swap engine. */
export function casServer({ clock }: Environment, clockResolutionMs = 0, reportsWrites = true) {
  const entries = new Map<string, CasEntry<string>>()
  const requests: { method: string; key?: Key; conflict?: boolean }[] = []
  const now = () => (clockResolutionMs ? clock.wall() - (clock.wall() % clockResolutionMs) : clock.wall())

  function connect(roundTripMs = 0) {
    const travel = async <T>(execute: () => T) => {
      if (roundTripMs) await sleep(clock, roundTripMs / 2)
      const result = execute()
      if (roundTripMs) await sleep(clock, roundTripMs / 2)
      return result
    }
    return {
      name: 'cas',
      location: 'cas://test',
      clockResolutionMs,
      read: (key, _signal) =>
        travel(() => {
          requests.push({ method: 'read', key })
          return { nowMs: now(), entry: entries.get(keyHash(key)) }
        }),
      write: (key, version, { id, value }, _signal, report?) =>
        travel(() => {
          const conflict = entries.get(keyHash(key))?.version !== version
          requests.push({ method: 'write', key, conflict })
          if (!conflict) entries.set(keyHash(key), { version: id, value })
          if (!conflict && reportsWrites) report?.written(id, now())
          return !conflict
        }),
      list: () =>
        travel(() => {
          requests.push({ method: 'list' })
          return { nowMs: now(), entries: [...entries.values()] }
        }),
      delete: (key, version) =>
        travel(() => {
          if (entries.get(keyHash(key))?.version === version) entries.delete(keyHash(key))
        }),
    } satisfies CasBackend<string>
  }
  return { entries, requests, connect }
}

/** Processes that share one server in virtual time. */
export function casWorld(seed: string | number = 'cas', clockResolutionMs = 0) {
  const env = virtualEnvironment(seed)
  const server = casServer(env, clockResolutionMs)
  const warnings: string[] = []
  let machines = 0
  const store = (roundTripMs = 60, overrides = {}) =>
    casStore({ ...server.connect(roundTripMs), ...overrides }, { environment: env.machine(`store ${++machines}`) })
  const client = (roundTripMs = 60, options = {}, overrides = {}) =>
    createLeases(store(roundTripMs, overrides), {
      onWarning: ({ code }) => warnings.push(code),
      environment: env.machine(`client ${machines}`),
      ...options,
    })
  const run = <T>(work: () => Promise<T>, limitMs = 600_000) => env.runUntil(work(), limitMs)
  return { env, server, warnings, store, client, run, now: () => env.clock.now(), pause: (ms) => sleep(env.clock, ms) }
}
