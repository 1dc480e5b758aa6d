/** The entry point of the heartbeat thread. It owns the store, because a session lock renews on its own connection. */

import { receiveMessageOnPort, workerData } from 'node:worker_threads'
import { nextLoopIteration, systemEnvironment } from '../../../runtime/environment.js'
import { preloadedContextApi, suppressStoreTraces } from '../../../runtime/untraced.js'
import type { Store } from '../../../store.js'
import { sharedCounters } from '../../../util/shared-counters.js'
import { DATA_MEMBERS, FORWARDED_METHODS } from '../../../util/store-members.js'
import { explainTimeout } from '../../../util/timeout-error.js'
import { openMembers } from '../../open.js'
import { adoptSettings } from '../../thread-common/inherited.js'
import { pulseIntervalMs, SharedState } from '../../thread-common/shared-state.js'
import { encodeError } from '../errors.js'
import type { Question, Report, Request, WorkerData } from '../protocol.js'
import { Calls } from './calls.js'
import { FollowerClock } from './follower-clock.js'
import { Keeper } from './keeper.js'

const EXPLAIN_EVERY_MS = 100

const { members, quorum, maxBlockedMs, port, memory, counters, inherited } = workerData as WorkerData
sharedCounters(counters)
const shared = new SharedState(memory)
// This runs before the connections close, which frees session locks.
process.on('exit', () => shared.markDead())

// `NODE_OPTIONS` loads an OpenTelemetry SDK into this thread too, where `openTelemetry()` cannot reach it.
const contextApi = preloadedContextApi()
if (contextApi) suppressStoreTraces(contextApi)

let outbox: Report[] = []

function report(each: Report): void {
  if (outbox.push(each) === 1) void nextLoopIteration().then(flush)
}

function flush(): void {
  if (outbox.length === 0) return
  port.postMessage(outbox)
  outbox = []
  shared.countBatch()
}

function serve(store: Store): void {
  const environment = systemEnvironment()
  const clock = new FollowerClock(environment, shared)
  const keeper = new Keeper(store, { ...environment, clock }, report)
  const calls = new Calls(store, clock, keeper, report)
  const sentData = new Map<keyof Store, unknown>()
  let unanswered = 0
  let sentExplanation: string | undefined
  let isExplaining = false

  /** The application cannot ask at the moment of a timeout, so it is told in advance what is delaying its calls. */
  function reportDelay(): void {
    const explanation = explainTimeout(store)
    if (explanation !== sentExplanation) report({ type: 'delay', explanation })
    sentExplanation = explanation
    isExplaining = unanswered > 0 || explanation !== undefined
    if (isExplaining) clock.timer(EXPLAIN_EVERY_MS, reportDelay)
  }

  /** A store's location can change once it has connected. */
  function reportData(): void {
    for (const name of DATA_MEMBERS) {
      const value = store[name]
      if (value !== sentData.get(name)) report({ type: 'data', name, value })
      sentData.set(name, value)
    }
  }

  async function answer(question: Question, id: number): Promise<unknown> {
    switch (question.type) {
      case 'describe':
        return FORWARDED_METHODS.filter((name) => store[name])
      case 'close':
        return store.close()
      case 'renew':
        return keeper.renew(question.owner)
      case 'next':
        return calls.next(question.iterator)
      default:
        return calls[question.type](id, question)
    }
  }

  function onRequest(request: Request): void {
    if (request.type === 'inherited') return adoptSettings(members, request.changes)
    if (!('id' in request)) return keeper.execute(request)
    if (request.type === 'cancel') return calls.cancel(request.id)
    unanswered++
    if (!isExplaining) clock.timer(EXPLAIN_EVERY_MS, reportDelay)
    isExplaining = true
    reply(request.id, answer(request, request.id).finally(onAnswered))
  }

  function onAnswered(): void {
    unanswered--
    reportData()
  }

  store.onWarning?.((warning) => report({ type: 'warning', warning }))
  port.on('message', (requests: Request[]) => {
    requests.forEach(onRequest)
    // A store combines the calls that it receives in one tick.
    for (let next = receiveMessageOnPort(port); next; next = receiveMessageOnPort(port)) next.message.forEach(onRequest)
  })
  followPulse(clock, () => keeper.reportBacklog())
}

function reply(id: number, result: Promise<unknown>): void {
  result.then(
    (value) => report({ type: 'reply', id, value }),
    (error) => report({ type: 'failure', id, error: encodeError(error) }),
  )
}

/**
 * Blocks this thread too once the application has been blocked for `maxBlockedMs`. The process then looks paused, which
 * every store handles. Merely ending the renewals would leave its sessions and queue entries alive.
 */
function followPulse(clock: FollowerClock, onTick: () => void): void {
  const intervalMs = pulseIntervalMs(maxBlockedMs)
  let last = { pulses: shared.pulses, at: clock.now() }
  const tick = () => {
    onTick()
    const { pulses } = shared
    if (pulses !== last.pulses) last = { pulses, at: clock.now() }
    // A block can begin up to one interval after a pulse.
    else if (clock.now() - last.at > maxBlockedMs + intervalMs) {
      flush()
      shared.blockUntilPulse(pulses)
      clock.forgetPauses()
    }
    clock.timer(intervalMs, tick)
  }
  tick()
}

/** Lets `connect()` reject with the store's own error. After a restart, the next call tries again. */
function refuse(error: unknown): void {
  port.once('message', ([request]: [Request]) => {
    if (request.type !== 'describe') throw error
    reply(request.id, Promise.reject(error))
    port.on('message', ([next]: [Request]) => next.type === 'close' && reply(next.id, Promise.resolve()))
  })
}

async function open(): Promise<Store> {
  if (inherited) adoptSettings(members, inherited)
  return openMembers(members, { trustRestart: false }, quorum)
}

void open().then(serve, refuse)
