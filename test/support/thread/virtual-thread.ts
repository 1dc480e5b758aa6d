/**
 * Runs both sides of the heartbeat thread on this thread, in virtual time. It replaces `node:worker_threads` and the
 * system's clocks for the whole process.
 */
import { EventEmitter } from 'node:events'
import { syncBuiltinESMExports } from 'node:module'
import threads from 'node:worker_threads'
import { ADAPTERS } from '../../../src/connect/store-url.js'
import { threadStore } from '../../../src/connect/thread/connect.js'
import { SharedState } from '../../../src/connect/thread-common/shared-state.js'
import { createLeases } from '../../../src/index.js'
import { sleep, systemEnvironment } from '../../../src/runtime/environment.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { SteppedTime } from '../core/stepped-time.js'

/** The store grants this, whatever is requested. */
export const TTL_MS = 1_000
/** What the default allowances for drift and timers leave of the TTL. */
export const VALID_MS = 988

let starts = 0

/** Messages keep their order. One that has arrived can be read even while its receiver is paused. */
class Port extends EventEmitter {
  readonly inbox = []
  unref() {}
  close() {}

  sendTo(peer: Port, time: SteppedTime, clock, delayMs: () => number, onLateArrival = () => {}): void {
    let [last, late] = [0, 0]
    this.postMessage = (value) => {
      const message = structuredClone(value)
      last = Math.max(last, time.now + delayMs())
      const isLate = last > time.now || late > 0
      if (isLate) late++
      else peer.inbox.push({ message })
      time.at(last, () => {
        if (isLate) {
          late--
          peer.inbox.push({ message })
          onLateArrival()
        }
        clock.arrive(() => peer.inbox.length > 0 && peer.emit('message', peer.inbox.shift().message))
      })
    }
  }
}

/** `requests` has the true time at which the worker asked for each grant or renewal that the server then made. */
function slowStore(time: SteppedTime, clock, delayMs: () => number) {
  const server = memoryServer({ environment: time.environment() })
  const store = server.connect()
  const requests: { name: string; at: number }[] = []
  for (const method of ['acquire', 'renew']) {
    const call = store[method].bind(store)
    store[method] = async (request, options) => {
      const at = time.now
      const outcome = await call({ ...request, ttlMs: TTL_MS }, options)
      if (['granted', 'renewed'].includes(outcome.kind)) requests.push({ name: request.key.name, at })
      await sleep(clock, delayMs())
      return outcome
    }
  }
  return { server, store, requests }
}

export async function virtualThread({ isPrivate = false, maxBlockedMs = 60_000 } = {}) {
  const time = new SteppedTime()
  const [app, thread] = [50_000, 900_000].map((offsetMs) => time.environment({ offsetMs, isPrivate }))
  const delays = { request: () => 0, report: () => 0, store: () => 0 }
  const { server, store, requests } = slowStore(time, thread.clock, () => delays.store())
  const [port1, port2] = [new Port(), new Port()]
  const worker = Object.assign(new EventEmitter(), { unref() {} })
  // A real report is late because the worker is, which then also counts it late.
  const onReport = () => new SharedState(threads.workerData.memory).countBatch()
  port1.sendTo(port2, time, thread.clock, () => delays.request())
  port2.sendTo(port1, time, app.clock, () => delays.report(), onReport)
  SharedState.prototype.blockUntilPulse = () => thread.clock.pause(3_600_000)
  threads.receiveMessageOnPort = (port) => port.inbox.shift()
  threads.MessageChannel = new Proxy(class {}, { construct: () => ({ port1, port2 }) })
  threads.Worker = new Proxy(class {}, {
    construct(_, [, { workerData }]) {
      threads.workerData = workerData
      syncBuiltinESMExports()
      return worker
    },
  })
  syncBuiltinESMExports()
  Object.assign(systemEnvironment(), thread)
  ADAPTERS.sqlite.open = async () => store

  const opening = threadStore({ members: [{ kind: 'sqlite' }], quorum: {}, maxBlockedMs }, app, 'worker')
  const before = process.listeners('exit')
  await import(`../../../src/connect/thread/worker/main.js?${starts++}`)
  const exitListeners = process.listeners('exit').filter((listener) => !before.includes(listener))
  for (const listener of exitListeners) process.off('exit', listener)
  await time.advance(0)
  const options = { ttlMs: TTL_MS, onWarning() {} }
  return {
    time,
    app,
    thread,
    delays,
    worker,
    store,
    forwarding: await opening,
    leases: createLeases(await opening, { ...options, environment: app }),
    rival: createLeases(server.connect(), { ...options, environment: time.environment() }),
    lastRequest: (key = 'k') => requests.findLast(({ name }) => name === key)?.at,
    /** The application has yet to get the worker's `exit` event. */
    crash() {
      thread.clock.stop()
      for (const listener of exitListeners) listener(1)
    },
  }
}
