/** Two versions in one process. They work together through a store, but refuse each other's `Leases`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Registry } from 'prom-client'
import { PACKAGE_VERSION } from '../../src/util/package-version.js'
import { mixedFleet } from './mixed-fleet.js'
import { BOTH_ORDERS, current, releaseOtherThan, type Version } from './versions.js'

/** Copies recognize each other by their version, and the checkout has the last release's until the next is made. */
const other = releaseOtherThan(PACKAGE_VERSION)

const REFUSAL = { code: 'ERR_LEASE_UNSUPPORTED', message: /npm ls holdfast/ }

const leasesOf = async (version: Version) =>
  (await version.load('.')).createLeases((await version.load('./memory')).memoryStore())

const USES = [
  ['./cron', 'schedule', 'job', { cron: '@hourly' }, () => {}],
  ['./dashboard', 'nodeDashboard', { canRead: 'checked-by-server' }],
  ['./dashboard', 'fetchDashboard', { canRead: 'checked-by-server' }],
  ['./metrics', 'prometheus', new Registry()],
  ['./node-cron', 'runCoordinator'],
  ['./opentelemetry', 'openTelemetry'],
] as const

for (const [subpath, name, ...args] of USES)
  test(`${name}() refuses a Leases of ${other.name}`, async () => {
    await using leases = await leasesOf(other)
    const use = (await current.load(subpath))[name]
    assert.throws(() => use(leases, ...args), REFUSAL)
  })

test(`schedule() of ${other.name} refuses a current Leases`, async () => {
  await using leases = await leasesOf(current)
  const { schedule } = await other.load('./cron')
  assert.throws(() => schedule(leases, 'job', { cron: '@hourly' }, () => {}), REFUSAL)
})

for (const order of BOTH_ORDERS)
  test(`${order[0].name} and ${order[1].name} each run their own jobs in one process`, async () => {
    const { fleet, upgrade } = await mixedFleet(order[0])
    const replicas = []
    for (const version of order) {
      await upgrade(version)
      replicas.push(fleet.replica())
      replicas.at(-1).schedule({ cron: '@hourly', onError() {} }, () => assert.ok(version === order[0]), version.name)
    }
    await fleet.until('2030-01-01T02:30Z')
    const outcomes = await Promise.all(order.map(({ name }) => fleet.outcomes(name)))
    assert.deepEqual(outcomes, [Array(2).fill('succeeded'), Array(2).fill('failed')])
    assert.deepEqual(fleet.warnings, [])
  })
