/** The entry point of the standby thread. It loads the core and a store only when a blocked application needs them. */
import { isMainThread, receiveMessageOnPort, workerData } from 'node:worker_threads'
import { bareHostClock, callAfter } from '../../../runtime/bare-thread.js'
import { SharedState } from '../../thread-common/shared-state.js'
import { type Notice, type Report, type StandbyData, ThreadLiveness } from '../protocol.js'
import { Watcher } from './watcher.js'

const data = workerData as StandbyData
const state = new SharedState(data.state)
const liveness = new ThreadLiveness(data.liveness)
const now = state.followClock(bareHostClock())

function report(each: Report): void {
  data.port.postMessage(each)
  state.countBatch()
}

const watcher = new Watcher({
  report,
  open: async (config, inherited) =>
    (await import('./connection.js')).openConnection(config, inherited, now, data.counters),
})

function tick(): void {
  for (let next = receiveMessageOnPort(data.port); next; next = receiveMessageOnPort(data.port))
    watcher.onNotice(next.message as Notice)
  const at = now()
  const { waitMs, isIdle } = watcher.tick(at, state.publishedAt, liveness.takeUse())
  // This ends only the thread, including whatever a `workerFile` has left running.
  if (isIdle && liveness.tryToEnd() && !isMainThread) process.exit()
  liveness.recordTick(at, at + waitMs)
  callAfter(waitMs, tick)
}

tick()
