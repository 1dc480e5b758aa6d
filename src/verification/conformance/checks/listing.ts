import assert from 'node:assert/strict'
import type { Holding, Key, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue, type Hold } from '../context.js'
import { assertShownFence } from '../shown-fence.js'

const lists = (store: Store) => store.list !== undefined && store.traits.listsNames

export const listingChecks: readonly Check[] = [
  {
    name: 'list: everything held in the namespace, in the order of names, and nothing else',
    applies: lists,
    async run(context) {
      const store = await context.open()
      const { namespace } = context.key()
      const ttlMs = context.longTtlMs
      const names = ['a/b', 'B', 'a', 'ab', 'b']
      const holds: Hold[] = []
      for (const name of names)
        holds.push(await context.hold(store, { namespace, name }, { ttlMs, label: `label of ${name}` }))
      await context.hold(store, { namespace: `${namespace}2`, name: 'a elsewhere' }, { ttlMs })
      const released = await context.hold(store, { namespace, name: 'released' }, { ttlMs })
      await context.release(store, released)

      const holdings = await list(context, await context.open(), namespace, '')
      await context.whileAllValid(holds, async () => {
        assert.deepEqual(
          holdings.map(({ key }) => key),
          ['B', 'a', 'a/b', 'ab', 'b'],
        )
        const show = async ({ name }: Key) => (await list(context, store, namespace, name))[0]
        for (const holding of holdings) {
          const hold = holds.find(({ key }) => key.name === holding.key)
          assert.equal(holding.namespace, namespace)
          assert.equal(holding.state, 'held')
          assert.ok(hold && !formatValue(holding).includes(hold.owner), 'the owner token is shown')
          await assertShownFence(context, { store, show }, holding, hold)
        }
      })
    },
  },
  {
    name: 'list: a prefix is a prefix, not a pattern',
    applies: lists,
    async run(context) {
      const store = await context.open()
      const { namespace } = context.key()
      const ttlMs = context.longTtlMs
      const names = ['a%c', 'a*c', 'a?c', 'abc', 'a_c', 'ABC', 'a[b]c', 'a\\c', "a'c"]
      const holds: Hold[] = []
      for (const name of names) holds.push(await context.hold(store, { namespace, name }, { ttlMs }))
      for (const prefix of ['a', 'a%', 'a*', 'a?', 'a_', 'a[b]', 'a\\', "a'", 'abcd', 'A']) {
        const listed = (await list(context, store, namespace, prefix)).map(({ key }) => key)
        const expected = names.filter((name) => name.startsWith(prefix))
        await context.whileAllValid(holds, async () =>
          assert.deepEqual(new Set(listed), new Set(expected), `the names that start with ${prefix}`),
        )
      }
    },
  },
]

async function list(context: CheckContext, store: Store, namespace: string, prefix: string): Promise<Holding[]> {
  const holdings: Holding[] = []
  for await (const holding of store.list?.(namespace, prefix, context.call) ?? []) holdings.push(holding)
  return holdings
}
