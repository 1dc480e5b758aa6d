/** The dashboard's routes, on which bookmarks, `authorize()` and pages that stay open during a deploy depend. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { assertPreserved } from './snapshot.js'
import { BOTH_ORDERS, current, type Version } from './versions.js'

const ORIGIN = 'http://localhost'

/** Starts the job `app:running`, and schedules `app:idle`. */
async function deployment(version: Version) {
  const { fleet } = await mixedFleet(version)
  const replica = fleet.replica({ hasSteadyWall: false })
  replica.schedule({ cron: '31 0 * * *', onError() {} }, ({ signal }) => once(signal, 'abort'), 'app:running')
  replica.schedule({ cron: '@yearly' }, undefined, 'app:idle')
  await fleet.env.advance(2 * MINUTE)
  const mount = async (server: Version, options = { authorize: () => 'ana' }) => {
    const leases = (await server.load('.')).createLeases(fleet.server.connect(), { environment: fleet.env })
    const handler = (await server.load('./dashboard')).fetchDashboard(leases, {
      prefix: 'app:',
      canRead: 'checked-by-server',
      ...options,
    })
    return (query: string, method = 'GET', headers = { origin: ORIGIN }) =>
      handler(new Request(`${ORIGIN}/admin${query}`, { method, headers }))
  }
  return { fleet, mount }
}

const formOf = (page: string) =>
  /<form(?=[^>]* method="post")[^>]* action="([^"]+)"/.exec(page)[1].replace(/&amp;|&#38;/g, '&')

const PAGES = [
  ...['', '?q=idle', '?show=running', '?show=paused', '?show=problems', '?view=leases', '?view=leases&q=none'],
  ...['?job=app:idle', '?encoded-job=app%253Aidle', '?lease=app:running', '?job=app:none', '?job=other'],
  ...['?lease=app:idle', '?lease=other', '?asset=styles', '?asset=script', '?asset=icon'],
]

test('the status, type and keys of each page, and the status of each refusal', () =>
  assertPreserved(/^\?show=running: 200 text\/html.* \[app:running\]$/m, async (version) => {
    const { mount } = await deployment(version)
    const request = await mount(version)
    const facts = []
    for (const query of PAGES) {
      const response = await request(query)
      const keys = [...new Set((await response.text()).match(/app:(?:idle|running)/g))].sort()
      facts.push(`${query}: ${response.status} ${response.headers.get('content-type')} [${keys}]`)
    }
    const pause = '?job=app:idle&action=pause'
    const responses = {
      head: await request('', 'HEAD'),
      'other method': await request(pause, 'PUT'),
      'no origin': await request(pause, 'POST', {}),
      'no action': await request('?job=app:idle', 'POST'),
      'not paused': await request('?job=app:idle&action=resume', 'POST'),
      denied: await (await mount(version, { authorize: () => false }))(pause, 'POST'),
      'read-only': await (await mount(version, {}))(pause, 'POST'),
    }
    return [...facts, ...Object.entries(responses).map(([name, { status }]) => `${name}: ${status}`)]
  }))

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} performs the actions on a page of ${first.name}`, async () => {
    const { fleet, mount } = await deployment(first)
    const press = async (action: string, key: string, more = '') => {
      const [show, act] = [await mount(first), await mount(second)]
      const page = await (await show(`?job=${key}&confirm=${action}${more}`)).text()
      const response = await act(formOf(page), 'POST')
      assert.equal(response.status, 303, action)
      assert.equal((await show(response.headers.get('location'))).status, 200)
      await fleet.env.advance(MINUTE)
      return fleet.history(key)
    }
    const { pause } = await press('pause', 'app:idle', '&reason=upgrade')
    assert.deepEqual([pause.by, pause.reason], ['ana', 'upgrade'])
    assert.equal((await press('resume', 'app:idle')).pause, undefined)
    assert.equal((await press('trigger', 'app:idle')).runs[0].trigger.by, 'ana')
    assert.equal((await press('stop', 'app:running')).runs[0].stoppedBy, 'ana')
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} performs the Rerun on a page of ${first.name}, for the time that failed`, async () => {
    const { fleet, mount } = await deployment(first)
    const failsOnce = (_lease, { triggered }) => assert.ok(triggered)
    fleet.replica({ hasSteadyWall: false }).schedule({ cron: '40 0 * * *', onError() {} }, failsOnce, 'app:nightly')
    await fleet.until('2030-01-01T03:00Z')
    const show = await mount(first)
    const rerun = '?job=app:nightly&confirm=rerun&planned-at=2030-01-01T00:40:00.000Z'
    const confirmation = await (await show(rerun)).text()
    assert.equal((await (await mount(second))(formOf(confirmation), 'POST')).status, 303)
    await fleet.env.advance(MINUTE)
    const { state, runs } = await fleet.history('app:nightly')
    assert.deepEqual([state, runs[0].outcome, runs[0].trigger.by], ['ok', 'succeeded', 'ana'])
    assert.deepEqual(fleet.started().slice(1), ['2030-01-01T00:40', '2030-01-01T00:40'])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} performs the withdrawal on a page of ${first.name}`, async () => {
    const { fleet, mount } = await deployment(first)
    const show = await mount(first)
    assert.equal((await show('?job=app:running&action=trigger', 'POST')).status, 303)
    const target = formOf(await (await show('?job=app:running&confirm=withdraw')).text())
    assert.equal((await (await mount(second))(target, 'POST')).status, 303)
    await fleet.env.advance(MINUTE)
    assert.deepEqual([fleet.starts.length, (await fleet.history('app:running')).triggers], [1, undefined])
  })
}

test('authorize() judges a rerun as a trigger', async () => {
  const { fleet, mount } = await deployment(current)
  const page = await (await mount(current))('?job=app:idle&confirm=rerun&planned-at=2026-01-01T00:00:00.000Z')
  const target = formOf(await page.text())
  assert.deepEqual(new URLSearchParams(target).getAll('planned-at'), ['2026-01-01T00:00:00.000Z'])
  const authorize = ({ url }) => new URL(url).searchParams.get('action') !== 'trigger' && 'ana'
  assert.equal((await (await mount(current, { authorize }))(target, 'POST')).status, 403)
  assert.match(await (await (await mount(current))(target, 'POST')).text(), /no longer shows how that time ended/)
  await fleet.env.advance(MINUTE)
  assert.deepEqual((await fleet.history('app:idle')).runs, [])
})

test('authorize() judges a withdrawal as a stop', async () => {
  const { fleet, mount } = await deployment(current)
  const request = await mount(current)
  assert.equal((await request('?job=app:running&action=trigger', 'POST')).status, 303)
  const target = formOf(await (await request('?job=app:running&confirm=withdraw')).text())
  const authorize = ({ url }) => new URL(url).searchParams.get('action') !== 'stop' && 'ana'
  const guarded = await mount(current, { authorize })
  assert.equal((await guarded(target, 'POST')).status, 403)
  assert.equal((await guarded('?job=app:running&action=withdraw', 'POST')).status, 400)
  await fleet.env.advance(MINUTE)
  const before = await fleet.history('app:running')
  assert.deepEqual([before.state, before.triggers.length], ['running', 1])
  assert.equal((await request(target, 'POST')).status, 303)
  await fleet.env.advance(MINUTE)
  const { runs, triggers } = await fleet.history('app:running')
  assert.deepEqual([runs.length, runs[0].stoppedBy, triggers], [1, 'ana', undefined])
  assert.match((await request(target, 'POST')).headers.get('location'), /done=already-stop/)
})
