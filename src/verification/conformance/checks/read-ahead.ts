/** A store that ignores `Claim.readAhead` and `ReadOptions.sinceGrantTo` passes these checks. */
import assert from 'node:assert/strict'
import type { HeldRef, Key, Store } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext } from '../context.js'

const RETAIN_MS = 3_600_000

const applies = (store: Store) => !!store.readRecord && !!store.writeRecord && !!store.peekRecord

export const readAheadChecks: readonly Check[] = [
  {
    name: 'readAhead: each read returns the record of its own key, and only to the caller that allows it',
    applies,
    async run(context) {
      const [writer, store] = [await context.open(), await context.open()]
      const [own, side, empty] = [context.key('own'), context.key('side'), context.key('empty')]
      for (const key of [own, side]) await put(context, writer, key, key.name)
      const readAhead = [empty.name, side.name]
      const first = await context.hold(store, own, { readAhead })
      assert.deepEqual(await peek(context, store, first, { ...side, namespace: `${side.namespace}-2` }), [])
      assert.deepEqual(await peek(context, store, first, side), [side.name])
      assert.deepEqual(await peek(context, store, first, empty), [])
      assert.deepEqual(await read(context, store, first), [own.name])
      await context.release(store, first)
      await context.hold(store, own, { readAhead })
      await put(context, writer, side, 'later')
      const values = await store.peekRecord?.(side, context.call)
      assert.ok(values?.includes('later'), 'a read without sinceGrantTo must return the current value')
    },
  },
  {
    name: 'readAhead: a write or a release ends the use of what the grant has carried',
    applies,
    async run(context) {
      const store = await context.open()
      const written = await context.hold(store, context.key('written'), { readAhead: ['side'] })
      await write(context, store, written, 'new')
      assert.deepEqual(await read(context, store, written), ['new'], "the holder's own write must be returned")
      const released = await context.hold(store, context.key('released'), { readAhead: ['side'] })
      await context.release(store, released)
      assert.equal(await read(context, store, released), undefined, 'a former holder read the record')
    },
  },
  {
    name: 'readAhead: a grant that races with the previous holder includes its last write',
    applies,
    async run(context) {
      const [previous, store] = [await context.open(), await context.open()]
      for (const name of ['a', 'b', 'c']) {
        const hold = await context.hold(previous, context.key(name))
        const claim = context.claim(hold.key, { readAhead: ['side'] })
        const [outcome] = await Promise.all([
          store.acquire(claim, context.call),
          write(context, previous, hold, 'last').then(() => context.release(previous, hold)),
        ])
        const next =
          outcome.kind === 'granted'
            ? context.held(claim, outcome)
            : await context.hold(store, hold.key, { readAhead: ['side'] })
        assert.deepEqual(await read(context, store, next), ['last'], 'the record was read before the key was granted')
      }
    },
  },
]

async function write(context: CheckContext, store: Store, held: HeldRef, value: string): Promise<void> {
  assert.equal((await store.writeRecord?.(held, { value, retainMs: RETAIN_MS }, context.call))?.kind, 'written')
}

async function put(context: CheckContext, store: Store, key: Key, value: string): Promise<void> {
  const hold = await context.hold(store, key)
  await write(context, store, hold, value)
  await context.release(store, hold)
}

const peek = async (context: CheckContext, store: Store, { owner }: HeldRef, key: Key) => [
  ...new Set(await store.peekRecord?.(key, { ...context.call, sinceGrantTo: owner })),
]

async function read(context: CheckContext, store: Store, held: HeldRef): Promise<string[] | undefined> {
  const outcome = await store.readRecord?.(held, { ...context.call, sinceGrantTo: held.owner })
  return outcome?.kind === 'read' ? [...new Set(outcome.values)] : undefined
}
