/** Which presses of a button count as one, and what a late confirmation may end. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { RARELY } from '../../support/dashboard/incidents.js'
import { until } from '../../support/waiting/until.js'

async function setUp(t, work = (_lease): unknown => undefined, timing = RARELY) {
  const leases = createLeases(memoryStore(), { onWarning() {} })
  t.after(() => leases.close())
  const job = { runs: 0 }
  schedule(leases, 'a', timing, (lease) => ++job.runs && work(lease))
  const reaches = (isReached) => until(String(isReached), async () => isReached((await leases.history('a')) ?? {}))
  await reaches(({ schedule }) => schedule)
  // Each request reaches another replica, so none is answered from old data.
  const send = (query: string, method = 'GET', operator = 'ada') =>
    fetchDashboard(leases, { canRead: () => true, authorize: () => operator })(
      new Request(`http://localhost/${query}`, { method, headers: { origin: 'http://localhost' } }),
    )
  /** Returns the address to which a button of the present page leads. */
  const button = async (name: string) => {
    const form = (await (await send('?job=a')).text()).split('<form').find((each) => each.includes(`value="${name}"`))
    const fields = [...form.matchAll(/type="hidden" name="(.*?)" value="(.*?)"/g)].map((match) => match.slice(1))
    return `?${new URLSearchParams(fields)}`
  }
  /** Loads the confirmation, as Back also does, and confirms. */
  const confirm = async (address: string, operator?: string) => {
    const [, target] = /method="post"[^>]* action="([^"]+)"/.exec(await (await send(address)).text())
    const response = await send(target.replaceAll('&#38;', '&'), 'POST', operator)
    return response.headers.get('location') ?? `${response.status} ${await response.text()}`
  }
  const follow = async (address: string) => (await send(address)).headers.get('location') ?? address
  const show = async (address: string) => (await send(address)).text()
  return { leases, job, reaches, button, confirm, follow, show }
}

const untilStopped = ({ signal }) => once(signal, 'abort').then(() => signal.throwIfAborted())
const stored = (name: string) => `?job=a&done=${name}`

test('the result says what was done', async (t) => {
  const { show } = await setUp(t)
  for (const [name, title] of Object.entries({
    trigger: 'Run requested',
    rerun: 'Rerun requested',
    pause: 'Job paused',
    resume: 'Job resumed',
    withdraw: 'Triggers withdrawn',
    stop: 'Stop requested',
  }))
    assert.match(await show(stored(name)), new RegExp(`role="status".*<strong>${title}<`))
})

test('each press on a cached page is a request, and so is each operator who confirms', async (t) => {
  const { job, reaches, button, confirm, follow } = await setUp(t)
  const cached = await button('trigger')
  const [first, second] = [await follow(cached), await follow(cached)]
  assert.deepEqual(
    [await confirm(first), await confirm(second), await confirm(first, 'bob')],
    [stored('trigger'), stored('trigger'), stored('trigger')],
  )
  await reaches(({ triggers, state }) => !triggers && state !== 'running')
  for (const operator of ['ada', 'bob']) assert.match(await confirm(first, operator), /already-trigger/)
  assert.equal(job.runs, 3)
})

test('an old confirmation of a pause that has ended says that nothing was changed', async (t) => {
  const { leases, button, confirm, follow } = await setUp(t)
  const pause = await follow(await button('pause'))
  assert.deepEqual([await confirm(pause), await confirm(pause)], [stored('pause'), '?job=a&done=already-pause'])
  assert.equal(await confirm(await button('resume')), stored('resume'))
  assert.match(await confirm(pause), /^409 .*Nothing was changed.*its pause has ended/s)
  assert.equal((await leases.history('a')).pause, undefined)
  await leases.pauseJob('a', { by: 'bob' })
  assert.match(await confirm(pause), /^409 .*already paused by bob/s)
})

test('an old confirmation of a rerun that has failed says that nothing was changed', async (t) => {
  const timing = { cron: '0 0 1 1 *', timeZone: 'UTC', onError() {} }
  const { leases, job, reaches, button, confirm, follow, show } = await setUp(t, () => assert.fail(), timing)
  const plannedAt = new Date(Date.UTC(new Date().getUTCFullYear(), 0))
  await leases.triggerJob('a', { plannedAt, waitMs: 30_000 })
  const hasFailed = (count: number) => reaches(({ runs }) => runs.length === count && runs[0].outcome === 'failed')
  const rerun = await follow(await button('rerun'))
  assert.equal(await confirm(rerun), stored('rerun'))
  await hasFailed(2)
  const result = await show(await confirm(rerun))
  assert.match(result, /nothing was changed/)
  assert.doesNotMatch(result, /Rerun requested/)
  assert.deepEqual([job.runs, (await leases.history('a')).triggers], [2, undefined])
  assert.equal(await confirm(await follow(await button('rerun'))), stored('rerun'))
  await hasFailed(3)
})

test('Resume leaves a pause that is newer than its page, or has been changed', async (t) => {
  const { leases, button, confirm } = await setUp(t)
  await leases.pauseJob('a', { by: 'ada' })
  const resume = await button('resume')
  assert.equal(await confirm(resume), stored('resume'))
  assert.match(await confirm(resume), /done=already-resume/)
  await leases.pauseJob('a', { by: 'bob' })
  assert.match(await confirm(resume), /^409 .*since been paused by bob/s)
  const again = await button('resume')
  const pause = await leases.pauseJob('a', { by: 'bob', reason: 'migration' })
  assert.match(await confirm(again), /^409 .*\(migration\)/s)
  assert.deepEqual((await leases.history('a')).pause, pause)
})

test('Stop run and Withdraw triggers leave the runs and triggers that are newer than their page', async (t) => {
  const { leases, job, reaches, button, confirm } = await setUp(t, untilStopped)
  const start = async () => {
    const { id } = await leases.triggerJob('a')
    await reaches(({ runs: [run] }) => run?.trigger.id === id && run.startedAt)
  }
  await start()
  await leases.triggerJob('a')
  const [stop, withdraw] = [await button('stop'), await button('withdraw')]
  assert.equal(await confirm(stop), stored('stop'))
  // The trigger has started meanwhile, and belongs only to the withdrawal.
  await reaches(({ runs }) => job.runs === 2 && runs[0].outcome === 'running')
  assert.match(await confirm(stop), /^409 .*a later run continues/s)
  assert.equal(await confirm(withdraw), stored('withdraw'))
  await reaches(({ runs }) => runs[0].stoppedBy)
  await start()
  await leases.triggerJob('a')
  for (const address of [stop, withdraw]) assert.match(await confirm(address), /^409 .*a later run continues/s)
  const { stop: asked, triggers, state } = await leases.history('a')
  assert.deepEqual([asked, triggers.map(({ withdrawn }) => withdrawn), state], [undefined, [undefined], 'running'])
  assert.equal(await confirm(await button('withdraw')), stored('withdraw'))
  await reaches(({ runs, triggers }) => runs[0].stoppedBy && !triggers)
})

test('Stop run cancels the retry of a run that has failed since the button was pressed', async (t) => {
  let fail: (error: Error) => void
  const work = () => new Promise((_resolve, reject) => (fail = reject))
  const cron = `${new Date(Date.now() + 2_000).getUTCSeconds()} * * * * *`
  const timing = { cron, timeZone: 'UTC', retries: 1, retryDelayMs: 20_000, onError() {} }
  const { job, reaches, button, confirm } = await setUp(t, work, timing)
  await reaches(({ state }) => job.runs === 1 && state === 'running')
  const stop = await button('stop')
  fail(new Error('failed'))
  await reaches(({ retry, state }) => retry && state !== 'running')
  assert.equal(await button('stop'), stop)
  assert.equal(await confirm(stop), stored('stop'))
  await reaches(({ retry }) => !retry)
})

test('the page after Confirm has the change, although another process has made it', async (t) => {
  const { leases, button, confirm, follow } = await setUp(t)
  const other = fetchDashboard(leases, { canRead: () => true, refreshMs: 60_000 })
  const get = async (query: string) => (await other(new Request(`http://localhost/${query}`))).text()
  for (const query of ['', '?job=a']) assert.doesNotMatch(await get(query), /Paused by/)
  const next = await confirm(await follow(await button('pause')))
  for (const query of [next, '']) assert.match(await get(query), /Paused by ada/)
})

test('a late Resume says that nothing was changed, and whether the job has run since', async (t) => {
  const { leases, button, confirm, show } = await setUp(t)
  await leases.triggerJob('a', { waitMs: 30_000 })
  await sleep(5)
  await leases.pauseJob('a')
  const resume = await button('resume')
  await leases.resumeJob('a')
  const page = await show(await confirm(resume))
  assert.match(page, /Nothing was changed.*The pause had already ended/)
  assert.doesNotMatch(page, /has run/)
  await leases.triggerJob('a', { waitMs: 30_000 })
  assert.match(await show(await confirm(resume)), /already ended\. The job has run: .*\(succeeded\)/)
})

test('a late withdrawal says that nothing was changed, and whether the trigger has run', async (t) => {
  const { leases, reaches, button, confirm, show } = await setUp(t)
  const blocker = await leases.acquire('a')
  await leases.triggerJob('a')
  const withdrawn = await button('withdraw')
  await leases.stopJob('a', { cancelTriggers: true })
  await leases.triggerJob('a')
  const late = await button('withdraw')
  await blocker.release()
  await reaches(({ runs }) => runs[0]?.outcome === 'succeeded')
  assert.match(await show(await confirm(late)), /Nothing was changed.*The job has run: .*\(succeeded\)/)
  assert.match(await show(await confirm(withdrawn)), /Nothing was changed(?!.*has run)/)
  await using _again = await leases.acquire('a', { waitMs: 30_000 })
  await leases.triggerJob('a')
  assert.match(await confirm(late), /^409 .*Nothing was changed.*The job has run already; a trigger is waiting/s)
})

test("a job's page names who has resumed it, and who has withdrawn its triggers", async (t) => {
  const { leases, button, confirm, show } = await setUp(t)
  await using _blocker = await leases.acquire('a')
  await leases.pauseJob('a')
  await leases.triggerJob('a')
  const [resume, withdraw] = [await button('resume'), await button('withdraw')]
  await confirm(resume, 'bob')
  await confirm(withdraw, '<cleo>')
  for (const late of [resume, withdraw]) await confirm(late, 'dan')
  assert.match(await show('?job=a'), /Last resumed by bob at .*Triggers last withdrawn by &#60;cleo&#62; at /)
})
