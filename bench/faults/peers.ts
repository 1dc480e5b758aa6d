/**
 * Other Redlock libraries as clients of the torture harness. Each runs as its README shows, and also tuned: with the
 * per-server timeout that the Redlock specification asks for, and with holdfast's renewal interval.
 */
import { Redis } from 'ioredis'
import { delay } from '../../lab/torture/time.js'
import type { Grant, Section } from '../../lab/torture/worker/protocol.js'
import { load } from '../support/peers.js'

/** Acquires the lock, runs the section and releases the lock. */
type Attempt = (section: Section, signal: AbortSignal) => Promise<unknown>

interface Setup {
  readonly clients: readonly Redis[]
  readonly key: string
  readonly ttlMs: number
}

interface Lock {
  readonly expiration: number
  extend(ttlMs: number): Promise<Lock>
  release(): Promise<unknown>
}

interface Redlock {
  acquire(keys: string[], ttlMs: number): Promise<Lock>
  using(keys: string[], ttlMs: number, work: (signal: AbortSignal) => Promise<void>): Promise<void>
}

interface Mutex {
  readonly isAcquired: boolean
  tryAcquire(signal: AbortSignal): Promise<boolean>
  release(): Promise<void>
}

type MakeRedlock = new (clients: readonly Redis[], settings: object) => Redlock
type MakeMutex = new (clients: readonly Redis[], key: string, options: object) => Mutex

/** The default of 10 ms suits a direct connection, but would overload the fault proxies. */
const MUTEX_RETRY_MS = 100

const grant = (signal: AbortSignal, remainingMs: () => number): Grant => ({
  key: 'lease',
  fence: null,
  signal,
  get remainingMs() {
    return remainingMs()
  },
})

function createRedlock(clients: readonly Redis[], settings: object): Redlock {
  const { default: Redlock } = load<{ default: MakeRedlock }>('redlock-5')
  return new Redlock(clients, settings)
}

/** `using()` gives its callback a signal, but no deadline. */
function redlockUsing({ clients, key, ttlMs }: Setup): Attempt {
  const redlock = createRedlock(clients, { retryCount: 10, retryDelay: 200, retryJitter: 200 })
  return (section) => redlock.using([key], ttlMs, (signal) => section(grant(signal, () => Infinity)))
}

/** Checks `expiration` before writing. The worker retries, because redlock's own retries count against the validity. */
function redlockWithDeadline({ clients, key, ttlMs }: Setup): Attempt {
  const redlock = createRedlock(clients, { retryCount: 0 })
  return async (section) => {
    let lock = await redlock.acquire([key], ttlMs)
    const done = new AbortController()
    const renew = async () => {
      while (await delay(ttlMs / 3, done.signal).then(() => !done.signal.aborted)) lock = await lock.extend(ttlMs)
    }
    const lost = new AbortController()
    const renewing = renew().catch(() => lost.abort())
    await section(grant(lost.signal, () => Math.max(lock.expiration - Date.now(), 0)))
    done.abort()
    await renewing
    await lock.release()
  }
}

function redlockMutex({ clients, key, ttlMs }: Setup, tuning: object = {}): Attempt {
  const { RedlockMutex } = load<{ RedlockMutex: MakeMutex }>('redis-semaphore')
  return async (section, signal) => {
    const lost = new AbortController()
    const options = { lockTimeout: ttlMs, retryInterval: MUTEX_RETRY_MS, onLockLost: () => lost.abort(), ...tuning }
    const mutex = new RedlockMutex(clients, key, options)
    if (!(await mutex.tryAcquire(signal))) return
    await section(grant(lost.signal, () => (mutex.isAcquired ? Infinity : 0)))
    await mutex.release()
  }
}

interface Peer {
  readonly hasTimeout: boolean
  open(setup: Setup): Attempt
}

/** The timeout equals the member timeout of holdfast's workers. */
export function peerClients({ hasTimeout }: Peer, urls: readonly string[], ttlMs: number): Redis[] {
  const options = hasTimeout ? { commandTimeout: ttlMs / 5, enableOfflineQueue: false } : {}
  return urls.map((url) => new Redis(Number(new URL(url).port), '127.0.0.1', options).on('error', () => {}))
}

export const PEERS: Record<string, Peer> = {
  redlock: { hasTimeout: false, open: redlockUsing },
  'redlock-tuned': { hasTimeout: true, open: redlockWithDeadline },
  'redis-semaphore': { hasTimeout: false, open: redlockMutex },
  'redis-semaphore-tuned': {
    hasTimeout: true,
    open: (setup) => redlockMutex(setup, { refreshInterval: setup.ttlMs / 3 }),
  },
}
