/** A worker process. Its arguments are the directory of the package whose public API it tests, and the plan. */

import type { Leases } from '../../../src/leases.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { workerName } from '../../torture/history.js'
import { now } from '../../torture/time.js'
import type { LockClient, WorkerConfig } from '../../torture/worker/protocol.js'
import { reportStoreError, send, serveWorker } from '../../torture/worker/serve.js'
import { BUSY_KEY, openApplication } from './application.js'
import { loader, optionsOf } from './library.js'
import { type Plan, planOf } from './plan.js'
import { watchStalls } from './stalls.js'
import { Workloads } from './workloads.js'

async function open(config: WorkerConfig): Promise<LockClient> {
  const [library, json] = process.argv.slice(2) as [string, string]
  const { urls, namespace, label, maxBlockedMs } = config
  const round: Plan = JSON.parse(json)
  const worker = round.clients.findIndex((_, index) => workerName(index) === label)
  const plan = planOf(round, worker)
  // The library keeps the function that it finds when it is loaded.
  const [realNow, skewMs] = [Date.now, plan.clockSkewsMs?.[worker]]
  if (skewMs) Date.now = () => realNow() + skewMs
  const load = loader(plan.release?.root ?? library)
  const [{ LeaseError, createLeases }, { connect }] = await Promise.all([load('.'), load('./connect')])
  const { schedule } = plan.workloads.includes('schedule') ? await load('./cron') : { schedule: undefined }

  const onWarning = ({ name, code = name, message }: { name: string; code?: string; message: string }) =>
    send({ type: 'warning', at: now(), code, message })
  process.on('warning', onWarning)
  const options = { ...optionsOf(plan), namespace, label, onWarning }
  const application = plan.poolSize ? await openApplication(urls[0] as string, plan, load) : undefined
  // Without `maxBlockedMs`, that fault expects the holder to lose its lease, which the standby thread would prevent.
  const onEventLoop = round.fault === 'block-holder' && { heartbeat: 'event-loop' }
  const thread = maxBlockedMs ? { heartbeat: 'thread', maxBlockedMs } : onEventLoop
  const leases: Leases = application
    ? createLeases(application.store, options)
    : await connect(urls, { ...options, ...thread, quorum: plan.quorum })
  leases.observe((event) => {
    if ('error' in event && event.error) reportStoreError(event.error)
  })
  watchStalls((stall) => send({ type: 'stalled', ...stall }), true)

  const isExpected = (error: unknown) => error instanceof LeaseError
  const workloads = new Workloads({ leases, plan, worker, label, schedule, isExpected })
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
        if (instruction.key === BUSY_KEY) return await application?.saturate().then(() => answer(null))
        const result = await leases.tryRun(instruction.key, { label: workloads.nextLabel() }, () => {})
        answer(result.ran ? null : `the result was "${result.reason}"`)
      } catch (error) {
        answer(errorMessage(error))
        throw error
      }
    },
    async close() {
      await workloads.stop()
      await leases.close()
      await application?.end()
    },
  }
}

serveWorker(open)
