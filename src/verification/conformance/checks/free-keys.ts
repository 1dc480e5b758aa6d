import assert from 'node:assert/strict'
import type { Check } from '../check.js'

/** Above 100, so that the numbers have one, two and three digits. */
const SIZE = 112

export const freeKeyChecks: readonly Check[] = [
  {
    name: 'findFree: finds every free key in the range, and leaves out the held ones',
    applies: (store) => store.findFree !== undefined,
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const key = context.key('é %{a}:\'"\\')
      const prefix = `${key.name}#`
      const keyOf = (n: number) => (n === 0 ? key : context.key(prefix + n))
      const hold = (n: number) => context.hold(store, keyOf(n))
      const held = [0, 9, 10, 99, 100, 101, SIZE - 1]
      const holds = await Promise.all(held.map(hold))
      await context.release(store, await hold(1))
      await context.hold(store, { namespace: `${key.namespace}2`, name: `${prefix}2` })
      await context.waitForExpiry(await context.holdBriefly(store, keyOf(3)))
      // Another check covers expiry. An acquisition would replace the expired lease, so this only looks.
      if (await other.inspect(keyOf(3), context.call)) return
      const free = Array.from({ length: SIZE }, (_, n) => n).filter((n) => !held.includes(n))

      await context.whileAllValid(holds, async () => {
        for (const start of [0, 57, SIZE - 1]) {
          const find = (count: number) => other.findFree?.({ key, prefix, size: SIZE, start, count }, context.call)
          const [all, some] = [await find(SIZE), await find(3)]
          if (!all || !some) {
            context.note = 'the store declined the search'
            return
          }
          const sorted = all.toSorted((a, b) => a - b)
          assert.deepEqual(sorted, free, `a search from ${start} must find each free key once`)
          const found = free.filter((n) => some.includes(n))
          assert.ok(found.length === 3 && some.length === 3, `a search for 3 free keys found ${some.join(', ')}`)
        }
      })
    },
  },
]
