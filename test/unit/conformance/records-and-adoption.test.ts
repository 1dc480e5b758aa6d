/** Shows that the checks of records and adoption detect faulty stores. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { HeldRef, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { conformance } from '../../../src/verification/conformance/index.js'

/** `asHolder` replaces the owner token and fence with the stored ones, which defeats the ownership check. */
type Change = (right: Required<Store>, asHolder: <T extends HeldRef>(held: T) => T) => Partial<Store>

/** A store that fetches records with its grants, and has the named flaw. */
const readsAhead =
  (flaw: string): Change =>
  (right) => {
    const kept = new Map()
    const fetch = async ({ key, readAhead }, call) => {
      for (const name of readAhead ? [key.name, ...readAhead] : [])
        kept.set(key.namespace + name, await right.peekRecord(flaw === 'mixes' ? key : { ...key, name }, call))
    }
    const find = (key, call) => (call.sinceGrantTo || flaw === 'always') && kept.get(key.namespace + key.name)
    const forget =
      (method) =>
      (...args) => {
        if (flaw !== method) kept.clear()
        return right[method](...args)
      }
    return {
      async acquire(claim, call) {
        await fetch(claim, call)
        // The request travels.
        for (let step = 0; step < 50; step++) await undefined
        const outcome = await right.acquire(claim, call)
        if (flaw !== 'early') await fetch(claim, call)
        return outcome
      },
      peekRecord: async (key, call) => find(key, call) || right.peekRecord(key, call),
      readRecord: async (held, call) =>
        find(held.key, call) ? { kind: 'read', values: find(held.key, call) } : right.readRecord(held, call),
      writeRecord: forget('writeRecord'),
      release: forget('release'),
    }
  }

const FAULTS: readonly (readonly [fault: string, check: string, change: Change])[] = [
  ['reads ahead before it locks', 'readAhead: a grant that races', readsAhead('early')],
  ['mixes up the records of a grant', 'readAhead: each read', readsAhead('mixes')],
  ['answers every reader from a grant', 'readAhead: each read', readsAhead('always')],
  ["keeps a grant's record after a write", 'readAhead: a write', readsAhead('writeRecord')],
  ["keeps a grant's record after the release", 'readAhead: a write', readsAhead('release')],
  [
    'truncates a record',
    'records: the next holder',
    (right) => ({
      writeRecord: (held, record, call) =>
        right.writeRecord(held, { ...record, value: record.value.slice(0, 255) }, call),
    }),
  ],
  [
    'does not retain a record',
    'records: the next holder',
    (right) => ({
      writeRecord: (held, record, call) => right.writeRecord(held, { ...record, retainMs: 0 }, call),
    }),
  ],
  [
    'lets any caller read',
    'records: only',
    (right, asHolder) => ({ readRecord: (held, call) => right.readRecord(asHolder(held), call) }),
  ],
  [
    'writes before it checks the owner',
    'records: only',
    (right, asHolder) => ({
      writeRecord: (held, record, call) =>
        right.writeRecord(asHolder(held), record, call).then(() => right.writeRecord(held, record, call)),
    }),
  ],
  [
    'lists a record as a lease',
    'list: a free key that has a record',
    (right) => {
      const listed = []
      return {
        async writeRecord(held, record, call) {
          listed.push(await right.inspect(held.key, call))
          return right.writeRecord(held, record, call)
        },
        async *list() {
          yield* listed
        },
      }
    },
  ],
  [
    'hides the record of a held key',
    'peekRecord:',
    (right) => ({
      peekRecord: async (key, call) => ((await right.inspect(key, call)) ? [] : right.peekRecord(key, call)),
    }),
  ],
  [
    'ignores case when it peeks',
    'peekRecord:',
    (right) => ({ peekRecord: (key, call) => right.peekRecord({ ...key, name: key.name.toLowerCase() }, call) }),
  ],
  [
    'ignores the prefix of values',
    'listRecords:',
    (right) => ({ listRecords: (filter, call) => right.listRecords({ ...filter, valuePrefix: '' }, call) }),
  ],
  [
    'treats the text in a name as a pattern',
    'listRecords:',
    (right) => ({
      listRecords: (filter, call) =>
        right.listRecords({ ...filter, nameIncludes: filter.nameIncludes.replace('[b]', 'b') }, call),
    }),
  ],
  [
    'lists only the first page of records',
    'listRecords:',
    (right) => ({
      async *listRecords(filter, call) {
        let count = 0
        for await (const value of right.listRecords(filter, call)) if (++count <= 5) yield value
      },
    }),
  ],
  [
    'takes a second value for a repeated request',
    'records: a holder can replace',
    (right) => {
      let first: ReturnType<typeof right.writeRecord> | undefined
      return { writeRecord: (held, record, call) => (first ??= right.writeRecord(held, record, call)) }
    },
  ],
  ['peeks at an expired record', 'records: a value that has expired', () => ({ peekRecord: async () => ['old'] })],
  [
    'lists an expired record',
    'records: a value that has expired',
    () => ({
      async *listRecords({ valuePrefix }) {
        yield valuePrefix
      },
    }),
  ],
  ['keeps the old owner', 'adopt: succeeds for at most one', (right) => ({ adopt: right.renew })],
  [
    'adopts without an owner check',
    'adopt: refuses',
    (right, asHolder) => ({ adopt: (held, call) => right.adopt(asHolder(held), call) }),
  ],
  [
    'refuses a repeated adoption',
    'adopt: moves',
    (right) => ({
      adopt: (held, call) =>
        right.renew(held, call).then((outcome) => (outcome.kind === 'lost' ? outcome : right.adopt(held, call))),
    }),
  ],
  [
    'adopts without restoring the TTL',
    'adopt: restores',
    (right) => ({ adopt: (held, call) => right.adopt({ ...held, ttlMs: 1 }, call) }),
  ],
]

for (const [fault, check, change] of FAULTS) {
  test(`the suite detects a store that ${fault}`, async () => {
    const environment = virtualEnvironment(1)
    const server = memoryServer({ environment, detachable: true })
    let run = async () => {}
    await conformance({
      name: 'faulty',
      test(name, body) {
        if (name.includes(check)) run = body
      },
      async open() {
        const right = server.connect() as Required<Store>
        return { ...right, ...change(right, (held) => ({ ...held, ...server.truth(held.key) })) }
      },
      wait: environment.advance,
      environment,
    })
    await assert.rejects(run, assert.AssertionError)
  })
}
