/** Each version must continue from the promotions that the other has recorded or added to its tokens. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Leases } from '../../src/index.js'
import { assertExclusion, type OpenStore, openClient, openPair, WAIT } from './pair.js'
import { BOTH_ORDERS, current, type Order, orderName, releasesSince, type Version } from './versions.js'

const promotionsIn = (fence: bigint) => Math.abs(Math.round((Number(fence) - Date.now() * 1_000) / 2 ** 36))

/** A new key shows the version's own offset, unless it shares a counter with one of the other version's. */
async function offsetOf(leases: Leases, suffix: number): Promise<number> {
  const keys = ['a', 'b', 'c', 'd'].map((key) => key + suffix)
  return Math.min(...(await Promise.all(keys.map((key) => leases.run(key, WAIT, ({ fence }) => promotionsIn(fence))))))
}

export function promotionChecks(open: OpenStore, promote: () => Promise<unknown>): void {
  const releases = releasesSince('0.4.0')
  test('current continues from the promotion that each release has recorded', async (t) => {
    const offsets = async (round: number, reader?: Version) => {
      const found = []
      for (const release of releases) {
        const { leases, close } = await openClient(t, open, reader ?? release, `upgraded_${release.name}`)
        found.push(await offsetOf(leases, round).finally(close))
      }
      return found
    }
    const base = await offsets(0)
    const after = (promotions: number) => base.map((count) => count + promotions)
    await promote()
    assert.deepEqual(await offsets(1), after(1))
    assert.deepEqual(await offsets(2, current), after(1))
    await promote()
    assert.deepEqual(await offsets(3, current), after(2))
  })

  test('each promotion counts once, whichever version sees it first', async (t) => {
    const counts = new Map<Order, number>()
    for (const round of [0, 1, 2]) {
      if (round > 0) await promote()
      for (const order of BOTH_ORDERS) {
        const openHere: OpenStore = (version) => open(version, `promoted_${orderName(order)}`)
        const acting: Order = round === 1 ? [order[1], order[0]] : order
        await t.test(`after ${round} promotions, ${acting[0].name} precedes ${acting[1].name}`, async (t) => {
          const { first, second } = await openPair(t, openHere, acting)
          for (const [index, leases] of [first, second, first].entries()) {
            const seen = await offsetOf(leases, index)
            if (!counts.has(order)) counts.set(order, seen)
            assert.equal(seen, Number(counts.get(order)) + round)
          }
          await assertExclusion(first, second)
          await assertExclusion(second, first)
        })
      }
    }
  })
}
