import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases } from '../../../src/index.js'
import { Fleet, range } from '../../support/swarm-simulation/fleet.js'

/** Returns the text of each row of the page of leases. */
async function rows(fleet: Fleet, query = ''): Promise<string[]> {
  await using leases = createLeases(fleet.server.memory.connect(), { environment: fleet.root })
  const reply = await fetchDashboard(leases, { canRead: () => true })(new Request(`http://x/?view=leases${query}`))
  const text = (row: string) => row.replace(/(?:<[^>]*>|\s)+/g, ' ').trim()
  return [...(await reply.text()).matchAll(/<tr><td.*?<\/tr>/gs)].map(([row]) => text(row))
}

test('a distribution is one row, beside the other leases, and a filter shows its keys', async () => {
  const fleet = await Fleet.of(2, 6)
  await fleet.root.runUntil(fleet.client().leases.acquire('report'))
  const [distribution, ...others] = await rows(fleet)
  assert.equal(distribution, 't 6 None r0 3 keys r1 3 keys')
  assert.match(others.join('\n'), /^report Held r2 [^\n]*$/)
  const keys = (await rows(fleet, '&q=t:')).map((row) => row.split(' ')[0])
  assert.equal(
    keys.join(),
    range(6)
      .map((key) => `t:${key}`)
      .join(),
  )
})

test('the row counts the keys without an owner, also those of a dead replica, and escapes labels', async () => {
  const fleet = await Fleet.of(2, 10, { maxKeys: 4, label: '<b>' })
  assert.deepEqual(await rows(fleet), ['t 10 2 keys &#60;b&#62; 4 keys &#60;b&#62; 4 keys'])
  fleet.kill()
  await fleet.run(10_000)
  assert.deepEqual(await rows(fleet), ['t 10 6 keys &#60;b&#62; 4 keys'])
})
