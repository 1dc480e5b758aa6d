import assert from 'node:assert/strict'
import type { HeldRef, Store } from '../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue } from '../context.js'

const RETAIN_MS = 3_600_000
/** The longest allowed value, with every allowed character. */
const LONGEST = Array.from({ length: 8_192 }, (_, i) => String.fromCharCode(32 + (i % 95))).join('')

const hasRecords = (store: Store) => store.readRecord !== undefined || store.writeRecord !== undefined

export const recordChecks: readonly Check[] = [
  {
    name: 'records: the next holder reads the last value, which belongs to one key and does not lock it',
    applies: hasRecords,
    async run(context) {
      const [one, two] = [await context.open(), await context.open()]
      const key = context.key('a:b')
      for (const [writer, reader, value] of [
        [one, two, LONGEST],
        [two, one, 'second'],
      ] as const) {
        const hold = await context.hold(writer, key)
        for (let i = 0; i < 2; i++) assert.equal(await write(context, writer, hold, value), 'written')
        await context.release(writer, hold)
        const next = await context.hold(reader, key)
        assert.ok((await read(context, reader, next)).includes(value), 'the last value must be returned unchanged')
        await context.release(reader, next)
      }
      for (const other of [context.key('A:b'), { namespace: `${key.namespace}:a`, name: 'b' }])
        assert.deepEqual(await read(context, one, await context.hold(one, other)), [], 'two keys share a record')
    },
  },
  {
    name: 'list: a free key that has a record is not listed',
    applies: (store) => hasRecords(store) && store.list !== undefined,
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      assert.equal(await write(context, store, hold, 'value'), 'written')
      await context.release(store, hold)
      for await (const holding of store.list?.(hold.key.namespace, '', context.call) ?? [])
        assert.fail(`a record must not be listed, but got ${formatValue(holding)}`)
    },
  },
  {
    name: 'records: only the current holder can read and write',
    applies: hasRecords,
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const assertRefused = async (held: HeldRef, who: string) => {
        assert.equal((await store.readRecord?.(held, context.call))?.kind, 'lost', `${who} read the record`)
        assert.equal(await write(context, store, held, who), 'lost', `${who} wrote the record`)
      }
      const hold = await context.hold(store, context.key())
      await assertRefused({ ...hold, owner: context.claim(hold.key).owner }, 'another owner')
      await context.release(store, hold)
      await assertRefused(hold, 'the former holder of a free key')
      const next = await context.hold(other, hold.key)
      await assertRefused(hold, 'the former holder of a held key')
      assert.deepEqual(await read(context, other, next), [], 'a refused write changed the record')
    },
  },
]

async function read(context: CheckContext, store: Store, held: HeldRef): Promise<readonly string[]> {
  const outcome = await store.readRecord?.(held, context.call)
  assert.ok(outcome?.kind === 'read', `the holder must be able to read the record, but got ${formatValue(outcome)}`)
  return outcome.values
}

const write = async (context: CheckContext, store: Store, held: HeldRef, value: string) =>
  (await store.writeRecord?.(held, { value, retainMs: RETAIN_MS }, context.call))?.kind
