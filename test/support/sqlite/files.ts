/** Fixtures and assertions for tests that tamper with the SQLite lease file. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import type { HeldRef, Store } from '../../../src/store.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { type Actor, withSandbox } from './actors.js'
import { call, hold, longClaim } from './holds.js'

/** Asserts that the call rejects with a one-line error of the given kind that names the path. */
export async function assertFileError(
  promise: Promise<unknown>,
  path: string,
  pattern: RegExp,
  kind: 'none' | 'unsafe',
): Promise<void> {
  await assert.rejects(promise, (error: Error) => {
    assert.ok(error.message.includes(path), error.message)
    assert.match(error.message, pattern)
    assert.ok(!error.message.includes('\n'))
    if (kind === 'unsafe') assert.ok(error instanceof StoreUnsafeError, error.name)
    else assert.ok(error instanceof StoreError && error.effect === 'none', `${error.name}: ${error.message}`)
    return true
  })
}

export const assertAllUnsafe = async (store: Store, held: HeldRef, message: RegExp): Promise<void> => {
  const isRefusal = (error: unknown) => error instanceof StoreUnsafeError && message.test(error.message)
  await assert.rejects(store.acquire(longClaim(), call()), isRefusal)
  await assert.rejects(store.renew(held, call()), isRefusal)
  await assert.rejects(store.release(held, call()), isRefusal)
  await assert.rejects(store.inspect(held.key, call()), isRefusal)
  await assert.rejects(store.probe(call()), isRefusal)
}

/** Runs a test with paths in two directories. The first is a lease file in which a lease is held. */
export async function withTwoDirectories(
  body: (fixture: {
    a: string
    b: string
    holder: Store
    held: HeldRef
    open(path: string): Store
    actor(options: { path: string }): Promise<Actor>
  }) => Promise<void>,
): Promise<void> {
  await withSandbox(async (directory, actor) => {
    for (const name of ['a', 'b']) mkdirSync(join(directory, name))
    const stores: Store[] = []
    const open = (path: string) => {
      const store = sqliteStore({ path })
      stores.push(store)
      return store
    }
    const [a, b] = [join(directory, 'a', 'l.db'), join(directory, 'b', 'l.db')]
    const holder = open(a)
    try {
      await body({ a, b, holder, held: await hold(holder), open, actor })
    } finally {
      await Promise.all(stores.map((store) => store.close()))
    }
  })
}
