/**
 * Holds a lease, injects a fault, and prints as JSON how the loss was detected. Must then exit by itself.
 * Usage: node holder.js FAULT [SQLITE_PATH]. Without a path, it uses the memory store.
 */
import { performance } from 'node:perf_hooks'
import { createLeases, type Lease, LeaseLostError, type Store, sleep, systemEnvironment } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

const TTL_MS = 3000
const [fault = '', path] = process.argv.slice(2)
const open = async (): Promise<Store> => {
  if (path === undefined) return memoryStore()
  const { sqliteStore } = await import('../../../src/stores/sqlite.js')
  return sqliteStore({ path })
}

const inner = await open()
const faulty = faultyStore(inner)
let lastSent = performance.now()
const store: Store = { ...faulty, traits: faulty.traits }
store.renew = async (held, call) => {
  const sentAt = performance.now()
  const response = await faulty.renew(held, call)
  if (response.kind === 'renewed') lastSent = Math.max(lastSent, sentAt)
  return response
}

/** The value of `held` in the first tick after a long pause. */
let heldAfterPause: boolean | null = null
let replacement: Lease | null = null
let worstLateness = 0
let lastTick = 0
function tick(lease: { readonly held: boolean }): void {
  const now = performance.now()
  if (now - lastTick > TTL_MS) heldAfterPause ??= lease.held
  worstLateness = Math.max(worstLateness, now - lastTick - 5)
  lastTick = now
}

async function injectFault(lease: { readonly held: boolean }): Promise<void> {
  switch (fault) {
    case 'hangs':
      return faulty.hang()
    case 'fails':
      return faulty.fail('none')
    case 'blocks': {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, TTL_MS + 100)
      heldAfterPause = lease.held
      return
    }
    case 'is stopped':
      // The parent responds to this line with SIGSTOP, and later SIGCONT.
      console.error('holding')
      return
    case 'is deleted':
    case 'is replaced': {
      // A renewal between the two steps would report the key as missing.
      faulty.hang('renew')
      const call = { signal: new AbortController().signal }
      await inner.revoke?.({ namespace: 'default', name: 'k' }, { force: true }, call)
      if (fault === 'is replaced') replacement = await others.tryAcquire('k')
      faulty.heal()
    }
  }
}

const leases = createLeases(store, { ttlMs: TTL_MS, renewEveryMs: 300, callTimeoutMs: 2000 })
const others = createLeases(inner, { ttlMs: TTL_MS, renewEveryMs: 300, callTimeoutMs: 2000 })
const sentAt = performance.now()
const run = leases.run('k', async (lease) => {
  lastSent = Math.max(lastSent, sentAt)
  let abortedAfterMs = Number.NaN
  const aborted = new Promise<void>((resolve) => {
    lease.signal.addEventListener('abort', () => {
      abortedAfterMs = performance.now() - lastSent
      resolve()
    })
  })
  lastTick = performance.now()
  const watching = setInterval(tick, 5, lease)
  await sleep(systemEnvironment().clock, 400, { keepAlive: true })
  await injectFault(lease)
  await aborted
  tick(lease)
  clearInterval(watching)
  return { abortedAfterMs, worstLateness, heldAfterPause, held: lease.held }
})
try {
  await run
  console.log(JSON.stringify({ error: 'none' }))
} catch (error) {
  if (!(error instanceof LeaseLostError)) throw error
  console.log(JSON.stringify({ error: error.code, reason: error.reason, ...(error.result as object) }))
}
faulty.heal()
// Closing `leases` closes the inner store, which `others` needs for its release.
await replacement?.release()
await others.close()
await leases.close()
