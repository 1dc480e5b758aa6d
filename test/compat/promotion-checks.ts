/** Each version must continue from the promotions that the other has recorded or added to its tokens. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assertExclusion, type OpenStore, openPair, WAIT } from './pair.js'
import { bothOrders, type Order, orderName } from './versions.js'

const promotionsIn = (fence: bigint) => Math.abs(Math.round((Number(fence) - Date.now() * 1_000) / 2 ** 36))

export function promotionChecks(open: OpenStore, promote: () => Promise<unknown>): void {
  test('each promotion counts once, whichever version sees it first', async (t) => {
    const orders = bothOrders('promotions')
    const counts = new Map<Order, number>()
    for (const round of [0, 1, 2]) {
      if (round > 0) await promote()
      for (const order of orders) {
        const openHere: OpenStore = (version) => open(version, `promoted_${orderName(order)}`)
        const acting: Order = round === 1 ? [order[1], order[0]] : order
        await t.test(`after ${round} promotions, ${acting[0].name} precedes ${acting[1].name}`, async (t) => {
          const { first, second } = await openPair(t, openHere, acting)
          for (const [index, leases] of [first, second, first].entries()) {
            // A new key shows the version's own offset, unless it shares a counter with one of the other version's.
            const keys = ['a', 'b', 'c', 'd'].map((key) => key + index)
            const seen = await Promise.all(keys.map((key) => leases.run(key, WAIT, ({ fence }) => promotionsIn(fence))))
            if (!counts.has(order)) counts.set(order, Math.min(...seen))
            assert.equal(Math.min(...seen), Number(counts.get(order)) + round)
          }
          await assertExclusion(first, second)
          await assertExclusion(second, first)
        })
      }
    }
  })
}
