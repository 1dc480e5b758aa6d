/** The previous release and the current version share more slot names than a slot record has. In virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, DAY, HOUR } from '../support/simulation/fleet.js'
import { codeOf } from './mixed-fleet.js'
import { BOTH_ORDERS, current, orderName, releasesSince } from './versions.js'

const nothing = () => {}

async function setup(versions) {
  const fleet = createFleet('2030-01-01T00:30Z', { roundTripMs: 2 })
  const hosts = []
  for (const version of versions) {
    const { leases } = fleet.replica({ ownCode: await codeOf(version) })
    hosts.push({
      ran: async (n, options = {}, work: () => unknown = nothing) =>
        (await fleet.env.runUntil(leases.once('job', { slot: `name ${n}`, ...options }, work))).ran,
      clear: () => fleet.env.runUntil(leases.clearHistory('job')),
    })
  }
  return { fleet, hosts }
}

for (const order of BOTH_ORDERS)
  for (const [options, turn, days] of [
    [{}, 1, 400],
    [{}, 100, 400],
    [{ retry: true }, 25, 400],
    [{ history: false }, 25, 7],
    [{ retainMs: 30 * DAY }, 7, 30],
  ] as const)
    test(`${orderName(order)}: with ${JSON.stringify(options)} and turns of ${turn}, no name runs twice`, async () => {
      const { fleet, hosts } = await setup(order)
      for (let n = 0; n < 200; n++) {
        const host = hosts[Math.floor(n / turn) % 2]
        assert.deepEqual([await host.ran(n, options), await host.ran(Math.floor(n / 3), options)], [true, false])
      }
      await fleet.env.advance(days * DAY - HOUR)
      for (const host of hosts) for (let n = 0; n < 200; n++) assert.equal(await host.ran(n, options), false, `${n}`)
      assert.deepEqual(fleet.warnings, [])
    })

for (const release of releasesSince('0.10.0')) {
  test(`the names of ${release.name} are kept for 400 days, also those that it has copied`, async () => {
    const { fleet, hosts } = await setup([release, current])
    const [older, newer] = hosts
    for (let n = 0; n < 140; n++) await (n < 70 ? older : newer).ran(n)
    await fleet.env.advance(399 * DAY)
    // 0.10.0 kept all but its last 64 names for only 7 days.
    for (let n = release.isAtLeast('0.11.0') ? 0 : 70 - 64; n < 140; n++)
      assert.equal(await newer.ran(n), false, `${n}`)
  })

  test(`a failure of ${release.name} that the current version has cleared is done for both`, async () => {
    const { hosts } = await setup([release, current])
    const [older, newer] = hosts
    const failed = [0, 70]
    for (let n = 0; n <= 70; n++) await older.ran(n, {}, () => assert.ok(!failed.includes(n))).catch(nothing)
    for (const n of failed) await assert.rejects(newer.ran(n), { code: 'ERR_LEASE_SLOT_FAILED' })
    await newer.clear()
    for (const host of hosts) for (const n of failed) assert.equal(await host.ran(n), false)
  })
}
