/** Fixtures and assertions for tests that tamper with the SQLite lease file. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import type { HeldRef, Store } from '../../../src/store.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { type Actor, stage } from './actors.js'
import { call, hold, lasting } from './holds.js'

/** One line, with the path, and of the right kind. */
export async function refuses(
  asked: Promise<unknown>,
  path: string,
  pattern: RegExp,
  kind: 'none' | 'unsafe',
): Promise<void> {
  await assert.rejects(asked, (error: Error) => {
    assert.ok(error.message.includes(path), error.message)
    assert.match(error.message, pattern)
    assert.ok(!error.message.includes('\n'))
    if (kind === 'unsafe') assert.ok(error instanceof StoreUnsafeError, error.name)
    else assert.ok(error instanceof StoreError && error.effect === 'none', `${error.name}: ${error.message}`)
    return true
  })
}

export const refusesAll = async (store: Store, held: HeldRef, message: RegExp): Promise<void> => {
  const isRefusal = (error: unknown) => error instanceof StoreUnsafeError && message.test(error.message)
  await assert.rejects(store.acquire(lasting(), call()), isRefusal)
  await assert.rejects(store.renew(held, call()), isRefusal)
  await assert.rejects(store.release(held, call()), isRefusal)
  await assert.rejects(store.inspect(held.key, call()), isRefusal)
  await assert.rejects(store.probe(call()), isRefusal)
}

/** Two folders, and the lease file in the first of them, held. */
export async function twoFolders(
  play: (facts: {
    a: string
    b: string
    holder: Store
    held: HeldRef
    open(path: string): Store
    actor(options: { path: string }): Promise<Actor>
  }) => Promise<void>,
): Promise<void> {
  await stage(async (folder, actor) => {
    for (const name of ['a', 'b']) mkdirSync(join(folder, name))
    const stores: Store[] = []
    const open = (path: string) => {
      const store = sqliteStore({ path })
      stores.push(store)
      return store
    }
    const [a, b] = [join(folder, 'a', 'l.db'), join(folder, 'b', 'l.db')]
    const holder = open(a)
    try {
      await play({ a, b, holder, held: await hold(holder), open, actor })
    } finally {
      await Promise.all(stores.map((store) => store.close()))
    }
  })
}
