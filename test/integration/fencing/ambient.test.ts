/** The guards under libraries that keep a transaction in the async context. */
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { after, before, describe, type TestContext, test } from 'node:test'
import { isStaleFence, mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { APPLICATIONS, type Application, load, typeormTransactional } from '../../support/orms/ambient.js'
import type { Database } from '../../support/orms/contract.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'
import { until } from '../../support/waiting/until.js'

const databases = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])

const deprecations: string[] = []
process.on('warning', ({ name, message }) => name === 'DeprecationWarning' && deprecations.push(message))

const OTHER_TRANSACTION = 'HOLDFAST_OTHER_TRANSACTION'
const WAITING = {
  postgres: 'SELECT 1 FROM pg_locks WHERE NOT granted',
  mysql: `SELECT 1 FROM information_schema.global_status
    WHERE variable_name = 'INNODB_ROW_LOCK_CURRENT_WAITS' AND variable_value > 0`,
}
const LATE = new Error('a later step has failed')
const plannedAt = new Date()
let accounts = 0

function failIf(isFailing: boolean): void {
  if (isFailing) throw LATE
}

/** The guard warns once for each text of a callback, so this gives `work` a text of its own, and no parameter. */
const blind = (work) => new Function('work', `return () => work(${++accounts})`)(work)

/** Opens an application for the enclosing suite. */
function useApplication<App extends Application>({ dialect, url, sql }: Database, open: (url) => Promise<App> | App) {
  const table = `fences_${++accounts}`
  let app: App
  before(async () => {
    app = await open(url)
  })
  after(() => app.close())
  return async (t: TestContext, { hasOpener = false } = {}) => {
    const id = ++accounts
    const other = ++accounts
    await sql(`INSERT INTO accounts VALUES (${id}, 0), (${other}, 0)`)
    const guard = (dialect === 'postgres' ? postgresGuard : mysqlGuard)(app.source, {
      table,
      idleMs: 60_000,
      ...(hasOpener && { openWith: app.openWith }),
    })
    return {
      app,
      guard,
      id,
      other,
      warnings: watchWarnings(t),
      lease: (fence = 1, key = '') => ({ key: `account ${id} ${key}`, fence: BigInt(fence) }),
      joined: () => guard.join(app.current()),
      /** A transactional service that knows nothing of the guard. */
      credit: (account = id) => app.method(async () => app.add(account)),
      isAnyoneWaiting: async () => (await sql(WAITING[dialect])).length > 0,
      balance: async (account = id) => Number(await sql(`SELECT balance FROM accounts WHERE id = ${account}`)),
    }
  }
}

type Setup = ReturnType<typeof useApplication<Application>>

function joinTests(setup: Setup): void {
  const SHAPES = {
    'a method that fails after the call': ({ joined, credit }, lease, fail) =>
      joined()
        .once(lease, 'event', () => credit())
        .finally(fail),
    'a callback that fails after its service': ({ joined, credit }, lease, fail) =>
      joined().once(lease, 'event', () => credit().then(fail)),
    "a method that fails after a write through the callback's argument": ({ app, id, joined }, lease, fail) =>
      joined()
        .once(lease, 'event', (tx) => app.addThrough(tx, id))
        .finally(fail),
    'a service that makes a joined call of its own': ({ app, joined, credit }, lease, fail) =>
      joined().once(lease, 'outer', () => app.method(() => joined().once(lease, 'inner', () => credit())).then(fail)),
  }
  for (const [shape, handle] of Object.entries(SHAPES))
    test(`join(): the retry commits the work once, for ${shape}`, async (t) => {
      const context = await setup(t)
      const { app, lease, balance, warnings } = context
      const deliver = (fence) => app.method(() => handle(context, lease(fence), () => failIf(fence === 1)))
      await assert.rejects(deliver(1), LATE)
      assert.equal(await balance(), 0)
      assert.deepEqual([(await deliver(2)).ran, (await deliver(3)).ran, await balance()], [true, false, 1])
      assert.deepEqual(warnings, [])
    })

  test('join() refuses a call outside a transaction, and keeps nothing of it', async (t) => {
    const { app, lease, joined, credit, balance } = await setup(t)
    const deliver = async (fence) => joined().once(lease(fence), 'event', () => credit())
    await assert.rejects(deliver(2), { name: 'TypeError', message: /needs an open transaction/ })
    assert.equal(await balance(), 0)
    assert.deepEqual([(await app.method(() => deliver(1))).ran, await balance()], [true, 1])
  })

  test('join() makes the next holder wait for the method, and then refuses the former one', async (t) => {
    const { app, guard, lease, joined, credit, balance, isAnyoneWaiting } = await setup(t)
    const outside = AsyncLocalStorage.snapshot()
    const write = () => joined().write(lease(1), () => credit())
    const { advancing } = await app.method(async () => {
      await write()
      const advancing = outside(() => guard.advance(lease(2)))
      await until('the next holder waits', isAnyoneWaiting)
      return { advancing }
    })
    await advancing
    await assert.rejects(app.method(write), isStaleFence)
    assert.equal(await balance(), 1)
  })

  test('join(): of three concurrent deliveries, one does the work', async (t) => {
    const { app, guard, lease, joined, credit, balance } = await setup(t)
    await guard.advance(lease())
    const deliver = () => app.method(() => joined().once(lease(), 'event', () => credit()))
    const results = await Promise.all([deliver(), deliver(), deliver()])
    assert.deepEqual([results.filter(({ ran }) => ran).length, await balance()], [1, 1])
  })

  test("join(): a request neither waits for another key's request nor fails with it", async (t) => {
    const { app, other, lease, joined, credit, balance } = await setup(t)
    const [started, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const work = () =>
      credit()
        .then(started.resolve)
        .then(() => ended.promise)
        .then(() => failIf(true))
    const failing = assert.rejects(
      app.method(() => joined().once(lease(), 'event', work)),
      LATE,
    )
    await Promise.race([started.promise, failing])
    await app.method(() => joined().once(lease(1, 'other'), 'event', () => credit(other))).finally(ended.resolve)
    await failing
    assert.deepEqual([await balance(), await balance(other)], [0, 1])
  })

  test('join(): concurrent steps of one method commit together', async (t) => {
    const { app, lease, joined, credit, balance } = await setup(t)
    const step = (step) => joined().once(lease(), { plannedAt, step }, () => credit())
    const batch = (isFailing) => app.method(() => Promise.all([1, 2, 3].map(step)).then(() => failIf(isFailing)))
    await assert.rejects(batch(true), LATE)
    assert.equal(await balance(), 0)
    await batch(false)
    await batch(false)
    assert.equal(await balance(), 3)
  })
}

function plainTests(setup: Setup, name: string): void {
  test('the plain once() has committed when it resolves, even if the enclosing method fails', async (t) => {
    const { app, guard, id, lease, balance, warnings } = await setup(t)
    const once = () => guard.once(lease(), 'event', (tx) => app.addThrough(tx, id))
    await assert.rejects(
      app.method(() => once().then(() => failIf(true))),
      LATE,
    )
    assert.equal(await balance(), 1)
    assert.deepEqual([await app.method(once), await balance(), warnings], [{ ran: false }, 1, []])
  })

  // Sequelize and MikroORM put the guard's own transaction in the context.
  if (/Sequelize|MikroORM/.test(name))
    return void test("a service finds the plain once()'s transaction", async (t) => {
      const { guard, lease, credit, balance, warnings } = await setup(t)
      const deliver = (fence) =>
        guard.once(
          lease(fence),
          'event',
          blind(() => credit().then(() => failIf(fence === 1))),
        )
      await assert.rejects(deliver(1), LATE)
      assert.equal(await balance(), 0)
      assert.deepEqual(
        [(await deliver(2)).ran, (await deliver(3)).ran, await balance(), warnings],
        [true, false, 1, []],
      )
    })

  test('the plain once() warns if its callback only calls a transactional service', async (t) => {
    const { guard, lease, credit, warnings } = await setup(t)
    await guard.once(
      lease(),
      'event',
      blind(() => credit()),
    )
    assert.deepEqual(warnings, [OTHER_TRANSACTION])
  })

  if (name.startsWith('nestjs-cls'))
    test('the plain once() warns if its callback only writes to the enclosing transaction', async (t) => {
      const { app, guard, lease, credit, warnings } = await setup(t)
      await app.method(() =>
        guard.once(
          lease(),
          'event',
          blind(() => credit()),
        ),
      )
      assert.deepEqual(warnings, [OTHER_TRANSACTION])
    })
}

function eachTests(setup: Setup, name: string): void {
  const findsTransaction = /Sequelize|MikroORM/.test(name)
  const WAYS = {
    'a service that is given the transaction': ({ app }, _lease, id, commit, fail) =>
      commit((tx) => app.addThrough(tx, id).then(fail)),
    'a transactional method that joins, and a bare commit()': async (
      { app, joined, credit },
      lease,
      id,
      commit,
      fail,
    ) => {
      await app.method(() =>
        joined()
          .once(lease, { plannedAt, step: id }, () => credit(id))
          .then(fail),
      )
      await commit()
    },
    ...(findsTransaction && {
      'a service that finds the transaction': ({ credit }, _lease, id, commit, fail) =>
        commit(blind(() => credit(id).then(fail))),
    }),
  }
  for (const [way, handle] of Object.entries(WAYS))
    test(`each(): the retry commits only the failed step, through ${way}`, async (t) => {
      const context = await setup(t)
      const { guard, id, other, balance, warnings } = context
      function attempt(fence: number) {
        const lease = context.lease(fence)
        return guard.each(lease, { plannedAt }, [id, other], { step: (id) => id, concurrency: 2 }, (item, commit) =>
          handle(context, lease, item, commit, () => failIf(fence === 1 && item === other)),
        )
      }
      assert.deepEqual(await attempt(1).catch(({ steps }) => steps), [{ step: other, error: LATE }])
      assert.deepEqual([await balance(), await balance(other)], [1, 0])
      assert.deepEqual(await attempt(2), { done: 1, skipped: 1 })
      assert.deepEqual([await balance(), await balance(other), warnings], [1, 1, []])
    })

  if (!findsTransaction)
    test('each(): commit() warns if its callback only calls a transactional service', async (t) => {
      const { guard, lease, credit, warnings } = await setup(t)
      await guard.each(lease(), { plannedAt }, [1], { step: (id) => id }, (_, commit) => commit(blind(() => credit())))
      assert.deepEqual(warnings, [OTHER_TRANSACTION])
    })

  // This takes a second, so it runs for two applications only.
  if (/^(?:nestjs-cls with Prisma 7|typeorm-transactional)$/.test(name))
    test('each() fails instead of waiting for an enclosing method that has joined', async (t) => {
      const { app, guard, lease, joined, credit, balance } = await setup(t)
      const held = lease()
      async function method() {
        await joined().write(held, () => credit())
        await guard.each(held, { plannedAt }, [1], { step: (id) => id }, (_, commit) => commit())
      }
      await assert.rejects(app.method(method), /each.*join/)
      assert.equal(await balance(), 0)
    })
}

function openWithTests(setup: Setup): void {
  const withOpener = (t: TestContext) => setup(t, { hasOpener: true })

  test("openWith: a service's work commits with the marker, even if an enclosing method fails", async (t) => {
    const { app, guard, lease, credit, balance, warnings } = await withOpener(t)
    const deliver = (fence) =>
      guard.once(
        lease(fence),
        'event',
        blind(() => credit().then(() => failIf(fence === 1))),
      )
    await assert.rejects(deliver(1), LATE)
    assert.equal(await balance(), 0)
    await assert.rejects(
      app.method(() => deliver(2).then(() => failIf(true))),
      LATE,
    )
    assert.deepEqual([await deliver(3), await balance(), warnings], [{ ran: false }, 1, []])
    await assert.rejects(
      guard.write(lease(2), () => credit()),
      isStaleFence,
    )
  })

  test('openWith: a service may make a joined call of its own', async (t) => {
    const { app, guard, lease, joined, credit, balance } = await withOpener(t)
    const service = () => app.method(() => joined().once(lease(), 'inner', () => credit()))
    await assert.rejects(
      guard.write(lease(), () => service().then(() => failIf(true))),
      LATE,
    )
    await guard.write(lease(), service)
    await guard.write(lease(), service)
    assert.equal(await balance(), 1)
  })

  test('openWith: the items of each() overlap, and the retry commits only the failed one', async (t) => {
    const { guard, id, other, lease, credit, balance, warnings } = await withOpener(t)
    let started = 0
    async function service(item: number, fence: number) {
      await credit(item)
      started++
      await until('both transactions are open', async () => started >= 2)
      failIf(fence === 1 && item === other)
    }
    const attempt = (fence) =>
      guard.each(lease(fence), { plannedAt }, [id, other], { step: (id) => id, concurrency: 2 }, (item, commit) =>
        commit(blind(() => service(item, fence))),
      )
    assert.deepEqual(await attempt(1).catch(({ steps }) => steps), [{ step: other, error: LATE }])
    assert.deepEqual([await balance(), await balance(other)], [1, 0])
    assert.deepEqual(await attempt(2), { done: 1, skipped: 1 })
    assert.deepEqual([await balance(), await balance(other), warnings], [1, 1, []])
  })
}

for (const database of databases) {
  for (const [name, open] of Object.entries(APPLICATIONS)) {
    if (name === 'Sequelize 7' && database.dialect === 'mysql') continue
    describe(`${name} on ${database.title}`, () => {
      const setup = useApplication(database, open)
      joinTests(setup)
      eachTests(setup, name)
      if (!/Sequelize|MikroORM/.test(name)) openWithTests(setup)
      if (!/inject/i.test(name)) plainTests(setup, name)
    })
  }

  describe(`plain calls inside a method of typeorm-transactional, on ${database.title}`, () => {
    const setup = useApplication(database, typeormTransactional)

    test("once() refuses a service's write, and keeps no marker", async (t) => {
      const { app, guard, lease, joined, credit, balance } = await setup(t)
      const refused = app.method(() => guard.once(lease(), 'event', () => credit()))
      await assert.rejects(refused, { name: 'TypeError', message: /enclosing transaction.*guard\.join.*not sent/ })
      assert.equal(await balance(), 0)
      await app.method(() => joined().once(lease(), 'event', () => credit()))
      assert.equal(await balance(), 1)
    })

    test("commit() of each() refuses a service's write too", async (t) => {
      const { app, guard, lease, credit, balance } = await setup(t)
      const each = (work) => guard.each(lease(), { plannedAt }, [1], { step: (id) => id }, (_, commit) => commit(work))
      await assert.rejects(
        app.method(() => each(() => credit())),
        ({ steps }) => /enclosing transaction.*not sent/.test(steps[0].error.message),
      )
      assert.deepEqual([await balance(), await each(undefined)], [0, { done: 1, skipped: 0 }])
    })

    test('a repository causes no warning in a joined call or outside a method, and nor does save()', async (t) => {
      const { app, guard, id, lease, joined, balance, warnings } = await setup(t)
      const work = (tx) => tx.getRepository('Account').increment({ id }, 'balance', 1)
      await app.method(() => joined().write(lease(), work))
      await guard.write(lease(), work)
      await app.method(() => guard.write(lease(), (tx) => app.addThrough(tx, id)))
      assert.deepEqual([await balance(), warnings], [3, []])
    })

    const REPOSITORIES = {
      'getRepository()': (tx) => tx.getRepository('Account'),
      'withRepository()': (tx, injected) => tx.withRepository(injected.extend({})),
      'extend()': (tx) => tx.getRepository('Account').extend({}),
    }
    for (const [call, repositoryOf] of Object.entries(REPOSITORIES))
      test(`once() commits a write through ${call} of its argument by itself, with a warning`, async (t) => {
        const { app, guard, id, other, lease, credit, balance, warnings } = await setup(t)
        const work = (tx) => repositoryOf(tx, app.accounts).increment({ id }, 'balance', 1)
        const method = () => Promise.all([guard.once(lease(), 'event', work), credit(other)]).then(() => failIf(true))
        await assert.rejects(app.method(method), LATE)
        assert.deepEqual([await balance(), await balance(other)], [1, 0])
        // A process gets this warning once.
        assert.deepEqual(warnings, database === databases[0] && call === 'getRepository()' ? [OTHER_TRANSACTION] : [])
      })

    test('once() allows a read through a service, and a write in a new transaction', async (t) => {
      const { app, guard, other, lease, balance } = await setup(t)
      const propagation = load('typeorm-transactional').Propagation.REQUIRES_NEW
      const work = () => app.accounts.count().then(() => app.method(() => app.add(other), { propagation }))
      assert.equal((await app.method(() => guard.once(lease(), 'event', work))).ran, true)
      assert.equal(await balance(other), 1)
    })

    test('once() allows a write to the enclosing transaction beside the work, and warns once', async (t) => {
      const { app, guard, id, other, lease, credit, balance, warnings } = await setup(t)
      const work = (tx) => credit(other).then(() => app.addThrough(tx, id))
      await app.method(() => guard.once(lease(), 'event', work))
      assert.deepEqual([await balance(), await balance(other)], [1, 1])
      assert.deepEqual(warnings, database === databases[0] ? [OTHER_TRANSACTION] : [])
    })

    test('a callback whose length is 0 may do so too, if it can reach its argument', async (t) => {
      const { app, guard, id, other, lease, credit, balance } = await setup(t)
      const work = (tx) => credit(other).then(() => app.addThrough(tx, id))
      const wrapper = (...args: [unknown]) => work(...args)
      function oldWrapper() {
        // biome-ignore lint/complexity/noArguments: TypeScript emits this for a default parameter in older targets.
        return work(arguments[0])
      }
      const callbacks = [wrapper, wrapper.bind(null), oldWrapper, (tx = app.current()) => work(tx)]
      for (const [index, callback] of callbacks.entries()) {
        await app.method(() => guard.once(lease(), `event ${index}`, callback))
        await app.method(() => guard.write(lease(), callback))
      }
      assert.deepEqual([await balance(), await balance(other)], [8, 8])
    })
  })
}

test('the adapters use nothing that their libraries report as deprecated', () => assert.deepEqual(deprecations, []))
