/** The faults of the `advisory` benchmark. Each strikes `afterMs` into the holder's call to another service. */
import { fork } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { deferred } from '../../src/util/async.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { AccountService, LOCK_NAMES, type LockName, newAccount } from '../contestants/account-service.js'

/** How long a fault lasts. */
export const FAULT_MS = 18_000
/** How long the work goes on after a cut, unless the holder is told to stop. */
export const WORK_MS = 14_000
/** How long the work needs to stop. */
export const STOP_MS = 1_000

/** Starts a second service, which waits for the account. */
function nextHolder(name: LockName, port: number, id: number) {
  const service = new AccountService(name, port)
  const next = {
    startedAt: Infinity,
    done: service
      .deposit(id, () => {
        next.startedAt = performance.now()
      })
      .finally(() => service.close()),
  }
  return next
}

/** Returns the time until the next holder's work starts for each kind of lock, or `Infinity` if it did not. */
export async function signalHolder(port: number, signal: 'SIGKILL' | 'SIGSTOP', afterMs: number): Promise<number[]> {
  const ids = LOCK_NAMES.map(newAccount)
  const child = fork(new URL('account-holder.js', import.meta.url), [port, ...ids].map(String))
  const kill = () => child.kill('SIGKILL')
  process.once('exit', kill)
  await new Promise((resolve, reject) => {
    child.once('message', resolve).once('exit', () => reject(new Error('the holder has exited')))
  })
  const waiters = LOCK_NAMES.map((name, i) => nextHolder(name, port, ids[i]))
  await sleep(afterMs)
  const at = performance.now()
  child.kill(signal)
  await sleep(FAULT_MS)
  const times = waiters.map(({ startedAt }) => startedAt - at)
  kill()
  process.off('exit', kill)
  await Promise.all(waiters.map(({ done }) => done))
  if (times.some((ms) => ms < 0)) throw new Error('the next holder started before the fault')
  return times
}

export interface Cut {
  /** Whether the next holder started while the fault lasted, and the first did not complete its request. */
  readonly isTakenOver: boolean
  readonly isCompleted: boolean
  /** Whether the signal aborted during the work. */
  readonly isTold: boolean
  /** How long both holders worked before the first was told, and in all. */
  readonly unawareMs: number
  readonly overlapMs: number
}

/** `closed` ends the holder's connections, and lets it open new ones. `silent` drops all of its traffic. */
export async function cutHolder(name: LockName, port: number, how: 'closed' | 'silent', afterMs: number): Promise<Cut> {
  const proxy = await tcpProxy({ port })
  const [service, id, held] = [new AccountService(name, proxy.port), newAccount(), deferred<void>()]
  let [toldAt, endedAt, isCompleted] = [Infinity, Infinity, false]
  const request = service.deposit(id, async (signal) => {
    held.resolve()
    await sleep(afterMs + WORK_MS, undefined, { signal }).catch(() => {
      toldAt = performance.now()
      return sleep(STOP_MS)
    })
    endedAt = performance.now()
  })
  await Promise.race([held.promise, request])
  request.then(() => (isCompleted = true)).catch(() => {})
  const next = nextHolder(name, port, id)
  await sleep(afterMs)
  if (how === 'closed') proxy.cut()
  else proxy.hole()
  await sleep(FAULT_MS)
  const result = {
    isTakenOver: !isCompleted && next.startedAt < Infinity,
    isCompleted,
    isTold: toldAt < Infinity,
    unawareMs: Math.max(Math.min(toldAt, endedAt) - next.startedAt, 0),
    overlapMs: Math.max(endedAt - next.startedAt, 0),
  }
  await proxy.close()
  await Promise.all([next.done, service.close()])
  return result
}
