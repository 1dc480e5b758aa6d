/** Calls every method that takes work, in virtual time, and collects what each reports. */
import { runCoordinator } from '../../../src/integrations/node-cron/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { cronModule } from '../frameworks/cron-module.js'
import { fixture } from './fixture.js'

export const TAKES_WORK = {
  run: (leases, work) => leases.run('k', work),
  tryRun: (leases, work) => leases.tryRun('k', work),
  runAll: (leases, work) => leases.runAll(['k', 'l'], work),
  once: (leases, work) => leases.once('k', { slot: 'a' }, work),
  elect: (leases, work, onError) => void leases.elect('k', { onError }, work),
  schedule: (leases, work, onError) => void schedule(leases, 'k', { cron: '* * * * * *', onError }, work),
  'a permit': (leases, work) => leases.semaphore('k', { limit: 2 }).run(work),
  'a permit without waiting': (leases, work) => leases.semaphore('k', { limit: 2 }).tryRun(work),
  'several permits': (leases, work) => leases.semaphore('k', { limit: 2 }).runMany(2, work),
  'a reader': (leases, work) => leases.readWrite('k').read.run(work),
  'a writer': (leases, work) => leases.readWrite('k').write.run(work),
  'a nested call': (leases, work) => leases.run('k', async () => void (await leases.run('k', work))),
  async 'a task of node-cron that uses its lease'(leases, work) {
    const cron = cronModule('k')
    const coordinator = runCoordinator(leases, cron, { prefix: '' })
    const context = { date: new Date(0), task: { name: 'k' }, execution: {} }
    const key = `k:${context.date.toISOString()}`
    await coordinator.shouldRun(key)
    context.execution.result = await work(coordinator.leaseFor(context))
    cron.task.emit('execution:finished', context)
    await coordinator.onComplete(key)
  },
}

export async function runWork(method: string, work: unknown) {
  const warnings: string[] = []
  const errors: Error[] = []
  const onWarning = ({ code, message }) => warnings.push(`${code} ${message}`)
  const onError = (error) => void errors.push(error)
  const f = fixture({ onWarning, reentrant: method === 'a nested call' })
  const call = async () => TAKES_WORK[method](f.leases, (lease) => work(lease, f), onError)
  const result = await f.runUntil(call().catch(onError))
  await f.advance(3_500)
  const outcomes = (await f.runUntil(f.leases.history('k')))?.runs.map(({ outcome }) => outcome)
  await f.end()
  return { warnings, errors, result, outcomes: [...new Set(outcomes)] }
}
