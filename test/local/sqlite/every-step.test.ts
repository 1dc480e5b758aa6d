import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { after, type TestContext, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import type { Claim, HeldRef, Store } from '../../../src/store.js'
import { LeaseFile } from '../../../src/stores/sqlite/lease-file.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { takeoverTests } from '../../support/checks/takeover-steps.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { call, hold, longClaim } from '../../support/sqlite/holds.js'
import { until } from '../../support/waiting/until.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-steps-'))
after(() => rmSync(directory, { recursive: true }))
const path = join(directory, 'leases.db')

async function openWithFile(t: TestContext) {
  const store = sqliteStore({ path })
  const spy = t.mock.method(LeaseFile.prototype, 'read')
  await store.inspect({ namespace: 'any', name: 'key' }, { signal: t.signal })
  const file = spy.mock.calls[0].this as LeaseFile
  spy.mock.restore()
  return { store, file }
}

// A rival can act only between transactions, and only an acquisition has several.
takeoverTests(
  (gate, t) => ({
    async open() {
      const { store, file } = await openWithFile(t)
      gate.wrap(file, ['read', 'write'])
      return store
    },
    openRival: () => sqliteStore({ path }),
  }),
  { only: /^(acquire|hand over)/ },
)

/** Runs `change` between the read and the write of an acquisition, and returns the kind of the outcome. */
async function acquireDuring(t: TestContext, claim: Claim, change: () => Promise<unknown>): Promise<string> {
  const { store, file } = await openWithFile(t)
  t.after(() => store.close())
  const write = file.write.bind(file)
  const spy = t.mock.method(file, 'write', (...args) => change().then(() => write(...args)))
  const { kind } = await store.acquire(claim, call())
  assert.equal(spy.mock.callCount(), 1)
  return kind
}

test('a repeated request does not undo a revocation that follows its read', async (t) => {
  const other = sqliteStore({ path })
  t.after(() => other.close())
  const claim = longClaim({ name: t.name })
  await hold(other, claim)
  assert.equal(await acquireDuring(t, claim, () => other.revoke(claim.key, { force: false }, call())), 'held')
  assert.equal((await other.inspect(claim.key, call()))?.state, 'revoked')
})

const ALIVE = { pids: [process.pid] }
const AFTER_DEATH: Record<string, (store: Store, held: Claim & HeldRef) => Promise<unknown>> = {
  'a rival takes the key': (store, { key }) => hold(store, longClaim({ key })),
  'a renewal names a live process': (store, held) => store.renew({ ...held, life: ALIVE }, call()),
  'a repeated request names a live process': (store, held) => hold(store, { ...held, life: ALIVE }),
  'a release keeps the key': (store, held) => store.release(held, { ...call(), keepMs: 60_000 }),
}
for (const [name, change] of Object.entries(AFTER_DEATH))
  test(`a request that has found the holder dead is refused if ${name} before its write`, LINUX_ONLY, async (t) => {
    const other = sqliteStore({ path })
    const worker = spawn('sleep', ['600'])
    t.after(() => Promise.all([worker.kill(), other.close()]))
    const held = await hold(other, longClaim({ name, life: { pids: [worker.pid] } }))
    worker.kill()
    await once(worker, 'exit')
    assert.equal(await acquireDuring(t, longClaim({ name }), () => change(other, held)), 'held')
    assert.equal((await other.acquire(longClaim({ name }), call())).kind, 'held', 'the next request got the key')
  })

/** The drivers are synchronous, so their statements cannot wait at a gate. */
function interceptedStore(beforeStatement: () => void) {
  class Intercepted {
    readonly #connection = new DatabaseSync(path, { timeout: 0 })
    exec = (sql: string) => this.#connection.exec(sql)
    close = () => this.#connection.close()
    prepare(sql: string) {
      const statement = this.#connection.prepare(sql)
      const intercept =
        (method: string) =>
        (...values: unknown[]) => {
          beforeStatement()
          return statement[method](...values)
        }
      return { get: intercept('get'), all: intercept('all'), run: intercept('run') }
    }
  }
  const database = new Intercepted()
  const store = sqliteStore(database)
  database.close()
  return store
}

// The store keeps its connection after the first error, and closes it after the second.
for (const code of ['SQLITE_FULL', 'SQLITE_IOERR'])
  test(`the key is free after ${code} in each statement of an acquisition, a wait and a release`, async () => {
    const options = { ttlMs: 300_000, onWarning() {} }
    await using rival = createLeases(sqliteStore({ path }), options)
    let hasFailed = true
    let step = 0
    while (hasFailed) {
      const key = `${code} ${++step}`
      let remaining = Number.POSITIVE_INFINITY
      const store = interceptedStore(() => {
        if (--remaining === 0) throw Object.assign(new Error('injected failure'), { code })
      })
      const { watch } = store
      store.watch = (...args) => watch(...args).finally(() => blocker.release())
      await using leases = createLeases(store, options)
      const blocker = await rival.acquire(key)
      await leases.inspect(key)
      remaining = step
      await leases
        .run(key, { waitMs: 20_000 }, () => {})
        .catch((error) => assert.match(error.message, /injected|no space/))
      hasFailed = remaining <= 0
      remaining = Number.POSITIVE_INFINITY
      await blocker.release()
      for (const client of [rival, leases])
        await until(`the key is free after statement ${step}`, () => client.run(key, { waitMs: 0 }, () => true))
    }
    assert.ok(step > 10, `only ${step} statements`)
  })
