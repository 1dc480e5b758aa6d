import assert from 'node:assert/strict'
import type { HeldRef, Key, RecordFilter, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue } from '../context.js'

const RETAIN_MS = 3_600_000
/** The longest allowed value, with every allowed character. */
const LONGEST = Array.from({ length: 8_192 }, (_, i) => String.fromCharCode(32 + (i % 95))).join('')

/** Text that has a meaning in SQL or in a pattern. */
const TEXTS = ['abc', 'ABC', 'a%c', 'a_c', 'a*c', 'a[b]c', 'a\\c', "a'c"]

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
  {
    name: 'peekRecord: returns the last value of one key, whether or not it is held, and takes no lease',
    applies: (store) => hasRecords(store) && store.peekRecord !== undefined,
    async run(context) {
      const [writer, reader] = [await context.open(), await context.open()]
      const key = context.key('a:b')
      assert.deepEqual(await peek(context, reader, key), [], 'a key without a record has no values')
      for (const value of [LONGEST, 'second']) {
        const hold = await context.hold(writer, key)
        assert.equal(await write(context, writer, hold, value), 'written')
        assert.ok((await peek(context, reader, key)).includes(value), 'the value of a held key must be returned')
        await context.assertRenewed(writer, hold)
        await context.release(writer, hold)
        assert.ok((await peek(context, reader, key)).includes(value), 'the value of a free key must be returned')
      }
      await context.assertFree(key, 'after its record was read')
      for (const other of [context.key('A:b'), { namespace: `${key.namespace}:a`, name: 'b' }])
        assert.deepEqual(await peek(context, reader, other), [], 'two keys share a record')
    },
  },
  {
    name: 'records: a holder can replace its own value, if the store has peekRecord',
    applies: (store) => hasRecords(store) && store.peekRecord !== undefined,
    async run(context) {
      const [writer, reader] = [await context.open(), await context.open()]
      const hold = await context.hold(writer, context.key())
      for (const value of ['started', 'ended']) {
        assert.equal(await write(context, writer, hold, value), 'written')
        assert.ok((await peek(context, reader, hold.key)).includes(value), `the value "${value}" must be returned`)
      }
    },
  },
  {
    name: 'listRecords: yields every match and no other prefix, and treats the filter as text',
    applies: (store) => hasRecords(store) && store.listRecords !== undefined,
    async run(context) {
      const [writer, reader] = [await context.open(), await context.open()]
      const { namespace } = context.key()
      // The namespace makes the values unique, because a store may ignore the keys.
      const records = [...TEXTS, 'é/{@}:'].map((text, i) => ({
        name: i % 2 ? `<${text}>` : text,
        value: `${namespace} ${TEXTS[i] ?? LONGEST}`.slice(0, LONGEST.length),
      }))
      for (const [i, { name, value }] of records.entries()) {
        const hold = await context.hold(writer, context.key(name))
        assert.equal(await write(context, writer, hold, value), 'written')
        if (i > 0) await context.release(writer, hold)
      }
      const filters = [
        { nameIncludes: '', valuePrefix: '' },
        ...[...TEXTS, '/{@}:', 'é'].map((nameIncludes) => ({ nameIncludes, valuePrefix: namespace })),
        ...TEXTS.map((text) => ({ nameIncludes: '', valuePrefix: `${namespace} ${text.slice(0, 2)}` })),
        { nameIncludes: '', valuePrefix: namespace.slice(1) },
      ]
      for (const filter of filters) {
        const listed = await list(context, reader, { namespace, ...filter })
        const hasPrefix = (value: string) => value.startsWith(filter.valuePrefix)
        assert.ok(listed.every(hasPrefix), `a value with another prefix is listed for ${formatValue(filter)}`)
        for (const { name, value } of records)
          if (name.includes(filter.nameIncludes) && hasPrefix(value))
            assert.ok(listed.includes(value), `the record of ${name} is not listed for ${formatValue(filter)}`)
      }
    },
  },
  {
    name: 'records: a value that has expired for the holder is not visible without a lease',
    applies: (store) => hasRecords(store) && (store.peekRecord ?? store.listRecords) !== undefined,
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      const { namespace } = hold.key
      await store.writeRecord?.(hold, { value: namespace, retainMs: 1 }, context.call)
      await context.wait(context.slackMs + 1)
      // A store may keep a record for longer.
      if ((await read(context, store, hold)).length > 0) return
      assert.deepEqual(await peek(context, store, hold.key), [], 'an expired value is returned')
      const listed = await list(context, store, { namespace, nameIncludes: '', valuePrefix: namespace })
      assert.deepEqual(listed, [], 'an expired value is listed')
    },
  },
]

const peek = async (context: CheckContext, store: Store, key: Key) =>
  (await store.peekRecord?.(key, context.call)) ?? []

async function list(context: CheckContext, store: Store, filter: RecordFilter): Promise<string[]> {
  const values: string[] = []
  for await (const value of store.listRecords?.(filter, context.call) ?? []) values.push(value)
  return values
}

async function read(context: CheckContext, store: Store, held: HeldRef): Promise<readonly string[]> {
  const outcome = await store.readRecord?.(held, context.call)
  assert.ok(outcome?.kind === 'read', `the holder must be able to read the record, but got ${formatValue(outcome)}`)
  return outcome.values
}

const write = async (context: CheckContext, store: Store, held: HeldRef, value: string) =>
  (await store.writeRecord?.(held, { value, retainMs: RETAIN_MS }, context.call))?.kind
