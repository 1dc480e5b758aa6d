/** A worker process. Its arguments are the directory of the package whose public API it tests, and the plan. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Leases } from '../../../src/core/leases.js'
import { now } from '../../../src/torture/time.js'
import type { LockClient, WorkerConfig } from '../../../src/torture/worker/protocol.js'
import { reportStoreError, send, serveWorker } from '../../../src/torture/worker/serve.js'
import { errorMessage } from '../../../src/util/error-message.js'
import type { Plan } from './plan.js'
import { watchStalls } from './stalls.js'
import { Workloads } from './workloads.js'

async function open(config: WorkerConfig): Promise<LockClient> {
  const [library, json] = process.argv.slice(2) as [string, string]
  const plan: Plan = JSON.parse(json)
  const { exports } = JSON.parse(readFileSync(join(library, 'package.json'), 'utf8'))
  const load = (entry: string) => import(pathToFileURL(join(library, exports[entry].default)).href)
  const [{ LeaseError }, { connect }] = await Promise.all([load('.'), load('./connect')])
  const { schedule } = plan.workloads.includes('schedule') ? await load('./cron') : { schedule: undefined }

  const { urls, namespace, label, ttlMs, maxBlockedMs } = config
  const leases: Leases = await connect(urls, {
    ...{ ...plan.leases, namespace, label, ttlMs, quorum: plan.quorum, onWarning() {} },
    fenceFloor: BigInt(`${plan.leases.fenceFloor ?? 0}`),
    ...(maxBlockedMs && { heartbeat: 'thread', maxBlockedMs }),
  })
  leases.observe((event) => {
    if ('error' in event && event.error) reportStoreError(event.error)
  })
  watchStalls((stall) => send({ type: 'stalled', ...stall }), true)

  const isExpected = (error: unknown) => error instanceof LeaseError
  const workloads = new Workloads({ leases, plan, label, schedule, isExpected })
  return {
    isExpected,
    attempt: (_workload, section, signal) =>
      leases.run('lease', { signal, label: workloads.nextLabel() }, (lease) =>
        section({
          key: lease.key,
          fence: workloads.fenceOf(lease),
          signal: lease.signal,
          get remainingMs() {
            return lease.remainingMs
          },
        }),
      ),
    isLocked: async (key) => (await leases.inspect(key)) !== null,
    async serve(instruction) {
      if (instruction.type === 'campaign') return instruction.isOn ? workloads.start() : workloads.stop()
      const answer = (failure: string | null) => send({ type: 'answered', id: instruction.id, at: now(), failure })
      try {
        const result = await leases.tryRun(instruction.key, { label: workloads.nextLabel() }, () => {})
        answer(result.ran ? null : `the result was "${result.reason}"`)
      } catch (error) {
        answer(errorMessage(error))
        throw error
      }
    },
    close: () => workloads.stop().then(() => leases.close()),
  }
}

serveWorker(open)
