/** The liveness checks of the read-write workload. They run before the first fault, and after each one. */
import { maxOf } from '../../src/util/extremes.js'
import type { Coordinator, Holder, Trap } from './coordinator.js'
import type { Deployment } from './deployments/deployment.js'
import { limitMs } from './faults.js'
import { type CheckName, type Hold, WORKERS, workerName } from './history.js'
import { now } from './time.js'
import type { Side } from './worker/protocol.js'
import type { WorkerProcess } from './worker-process.js'

/** A check fails after this many reads, so that a slow machine, which delays the readers too, does not fail it. */
const MAX_READS = 20

type Expect = (check: CheckName, failure: string, condition: () => unknown) => Promise<void>

/** Keeps each reader until the next has arrived, so that a lock that always admits readers is never free. */
class Relay {
  reads = 0
  hasOverlapped = false
  readonly #coordinator: Coordinator
  readonly #patienceMs: number
  #current: Holder | undefined
  #next: Trap

  constructor(coordinator: Coordinator, patienceMs: number) {
    this.#coordinator = coordinator
    this.#patienceMs = patienceMs
    this.#next = this.#trap()
  }

  advance(): void {
    const [current, { holder: next }] = [this.#current, this.#next]
    // A waiting writer keeps the next reader out.
    if (current && !current.isFinishing && (next || now() > current.hold.from + this.#patienceMs)) {
      this.hasOverlapped ||= current.hold.state === 'open' && current.hold.until > (next?.hold.from ?? Infinity)
      current.finish()
    }
    if (!next) return
    this.reads++
    this.#current = next
    this.#next = this.#trap()
  }

  #trap(): Trap {
    return this.#coordinator.trap(({ isShared }) => !!isShared)
  }
}

/** Makes all workers read until two overlap. Then one of them writes, while the others read continuously. */
export async function probeReadWrite(coordinator: Coordinator, deployment: Deployment, expect: Expect): Promise<void> {
  const { workers, history } = coordinator
  history.writerWaitsMs ??= []
  const assign = (worker: WorkerProcess, side?: Side) => worker.send({ type: 'workload', workload: 'read-write', side })
  const areAll = (side?: Side) => () => workers.every((worker) => worker.side === side)
  for (const worker of workers) assign(worker, 'read')
  await expect('progress', 'a worker did not cancel its wait', areAll('read'))

  const relay = new Relay(coordinator, deployment.ttlMs / 2)
  const relayUntil = async (check: CheckName, failure: string, condition: () => boolean) => {
    const [firstRead, until] = [relay.reads, now() + limitMs(deployment)]
    await expect(check, failure, () => {
      relay.advance()
      return condition() || (relay.reads - firstRead >= MAX_READS && now() > until)
    })
    if (!condition()) coordinator.report(check, `${failure} during ${relay.reads - firstRead} reads`)
  }
  await relayUntil('readers', 'no two readers overlapped', () => relay.hasOverlapped)

  const writer = workers[history.writerWaitsMs.length % WORKERS] as WorkerProcess
  const [first, from] = [history.holds.length, now()]
  const hasWritten = () => history.holds.slice(first).some((hold) => hold.workload === 'read-write' && !hold.isShared)
  assign(writer, 'write')
  await relayUntil('writers', `${workerName(writer.index)} could not write`, hasWritten)
  history.writerWaitsMs.push(now() - from)

  coordinator.releaseTraps()
  for (const worker of workers) assign(worker)
  await expect('progress', 'a worker did not cancel its wait', areAll())
}

export function readWriteResult(holds: readonly Hold[], writerWaitsMs: readonly number[]) {
  const own = holds.filter(({ workload }) => workload === 'read-write').sort((a, b) => a.from - b.from)
  const reads = own.filter(({ isShared }) => isShared)
  let [overlapping, readUntil] = [0, -Infinity]
  for (const { from, until } of reads) {
    if (from < readUntil) overlapping++
    readUntil = Math.max(readUntil, until)
  }
  const longestWriterWaitMs = Math.round(maxOf(writerWaitsMs, 0))
  return { reads: reads.length, overlapping, writes: own.length - reads.length, longestWriterWaitMs }
}
