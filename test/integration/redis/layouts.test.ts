/** Moves from one server to a quorum that includes it, and to `hash-tag`. Each client is a process of its own. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, describe, type TestContext, test } from 'node:test'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { volatileServers } from '../../support/redis/quorum.js'
import { until } from '../../support/waiting/until.js'

const servers = await volatileServers(3)
const [shared] = servers
after(() => Promise.all(servers.map((server) => server.end())))

const cli = cliFixture()
const CHILD = new URL('../../support/children/layout-user.js', import.meta.url)
const NOT_READY = 'ERR_LEASE_NOT_READY'
const UNAVAILABLE = 'ERR_LEASE_UNAVAILABLE'

interface Answer {
  readonly result: string
  readonly message?: string
  readonly warnings: readonly string[]
}

/** The stores of one test, which has a prefix of its own. */
function site(t: TestContext) {
  const prefix = randomUUID()
  const key = `${prefix}:clients`
  const urlOf = ({ port }: { port: number }) => `redis://127.0.0.1:${port}?trust-restart=yes&prefix=${prefix}`
  const record = async () => JSON.parse(`${(await shared.send('GET', key)) ?? 'hc1 []'}`.slice('hc1 '.length))
  return {
    urlOf,
    record,
    layouts: { single: urlOf(shared), 'hash-tag': `${urlOf(shared)}&hash-tag=yes`, quorum: servers.map(urlOf) },
    start(targets: readonly (string | string[])[], options: object = {}) {
      const child = new JsonChild<Answer>(CHILD, [JSON.stringify(targets), JSON.stringify(options)])
      t.after(() => child.kill())
      const ask = (name: string) => {
        const from = child.events.length
        child.process.stdin.write(`${name}\n`)
        return child.waitFor('answer', from)
      }
      return { ask, take: async (name: string) => (await ask(name)).result, kill: () => child.kill() }
    },
    recorded: (namespace = 'default') =>
      until(`${namespace} is recorded`, async () => JSON.stringify(await record()).includes(`["${namespace}",`)),
    /** Makes the entries with a namespace 30 s older, as if their clients had stopped then. */
    async age() {
      const entries = await record()
      for (const entry of entries.filter(({ namespaces }) => namespaces)) {
        entry.writtenAt -= 30_000
        for (const use of entry.namespaces) use[1] -= 30_000
      }
      await shared.send('SET', key, `hc1 ${JSON.stringify(entries)}`)
    },
  }
}

describe('layouts', { concurrency: 2 }, () => {
  for (const [from, to, difference] of [
    ['single', 'quorum', 'as a single server'],
    ['quorum', 'single', 'as a member of a quorum of 3'],
    ['single', 'hash-tag', 'without hashTag'],
    ['hash-tag', 'single', 'with hashTag'],
  ] as const) {
    test(`${from} to ${to}: a new process is not ready, and leaves no entry, beside the old ones`, async (t) => {
      const { layouts, start, record, recorded, age } = site(t)
      const [old, next, restarted] = [from, to, from].map((name) => start([layouts[name]]))
      assert.equal(await old.take('k'), 'ok')
      await recorded()
      const before = await record()
      const { result, message } = await next.ask('k')
      assert.equal(result, NOT_READY)
      assert.match(`${message}`, new RegExp(`namespace "default" on redis at .* ${difference}.*changing-stores`))
      assert.equal(await next.take('other'), NOT_READY)
      assert.equal((await record()).length, before.length)
      assert.equal(await restarted.take('third'), 'ok')
      await Promise.all([old.kill(), restarted.kill()])
      await age()
      await until('the new process is ready', async () => (await next.take('fourth')) === 'ok')
    })
  }

  for (const [to, heartbeat] of [
    ['quorum', 'event-loop'],
    ['quorum', 'thread'],
    ['hash-tag', 'event-loop'],
  ] as const) {
    test(`the two deploys to ${to} work, with the heartbeat ${heartbeat}`, async (t) => {
      const { layouts, start, recorded, age } = site(t)
      const [first, restarted] = [start([layouts.single]), start([layouts.single])]
      const [both, lateBoth] = [0, 1].map(() => start([layouts.single, layouts[to]], { heartbeat }))
      const last = start([layouts[to]])
      assert.equal(await first.take('a'), 'ok')
      await recorded()
      assert.equal(await both.take('a'), 'ERR_LEASE_HELD')
      assert.equal(await both.take('b'), 'ok')
      assert.equal(await restarted.take('b'), 'ERR_LEASE_HELD')
      await Promise.all([first.kill(), restarted.kill()])
      await age()
      assert.equal(await last.take('b'), 'ERR_LEASE_HELD')
      assert.equal(await last.take('c'), 'ok')
      assert.equal(await lateBoth.take('c'), 'ERR_LEASE_HELD')
      assert.equal(await lateBoth.take('d'), 'ok')
    })
  }

  for (const to of ['hash-tag', 'quorum'] as const)
    test(`single to ${to}: a connect() for another namespace does not turn off the check`, async (t) => {
      const { layouts, start, recorded } = site(t)
      const unrelated = (url: string | string[]) => ({ unrelated: { url, namespace: 'other' } })
      const old = start([layouts.single], unrelated(layouts[to]))
      const next = start([layouts[to]], unrelated(layouts.single))
      assert.equal(await old.take('k'), 'ok')
      await recorded()
      assert.equal(await next.take('k'), NOT_READY)
    })

  test('an application restarts beside others that have other namespaces and layouts', async (t) => {
    const { layouts, start, recorded } = site(t)
    const applications = [
      ['shop', 'single'],
      ['wiki', 'single'],
      ['blog', 'quorum'],
      ['mail', 'hash-tag'],
    ] as const
    for (const [namespace, layout] of [...applications, ...applications.slice(1)]) {
      const { result, warnings } = await start([layouts[layout]], { namespace }).ask(randomUUID())
      assert.deepEqual([result, warnings], ['ok', []])
      await recorded(namespace)
    }
    // The wiki has the same settings as the shop, and has written their entry since.
    assert.equal(await start([layouts.quorum], { namespace: 'shop' }).take('k'), NOT_READY)
  })

  test('a quorum of two excludes a client of its member, so neither waits for the other', async (t) => {
    const { layouts, start, recorded } = site(t)
    const [single, restarted] = [start([layouts.single]), start([layouts.single])]
    const pair = start([layouts.quorum.slice(0, 2)], { quorum: { allowFewer: true } })
    assert.equal(await single.take('a'), 'ok')
    await recorded()
    assert.deepEqual([await pair.take('a'), await pair.take('b')], ['ERR_LEASE_HELD', 'ok'])
    const { result, warnings } = await restarted.ask('b')
    assert.deepEqual([result, warnings], ['ERR_LEASE_HELD', []])
  })

  test('a check of the new store passes beside the old clients, and stops none of them', async (t) => {
    const { layouts, start, record, recorded } = site(t)
    const [old, checking] = [start([layouts.single]), start([layouts.quorum])]
    assert.equal(await checking.take('check'), 'ok')
    await until('the trial is recorded', async () => (await record()).length > 0)
    const { result, warnings } = await old.ask('k')
    assert.deepEqual([result, warnings], ['ok', []])
    await recorded()
    assert.deepEqual([await checking.take('check'), await checking.take('k')], ['ok', NOT_READY])
  })

  test('holdfast tune measures one member of a quorum, and neither stops nor waits for its clients', async (t) => {
    const { layouts, start, recorded } = site(t)
    const tune = async () => {
      const { code, stderr } = await cli.run(['tune', '--duration', '1s', '--store', layouts.single])
      assert.equal(code, 0, stderr)
      assert.doesNotMatch(stderr, /not ready/)
    }
    await tune()
    assert.equal(await start([layouts.quorum]).take('k'), 'ok')
    await recorded()
    await tune()
  })

  test('a process that has had a lease goes on when another layout appears', async (t) => {
    const { layouts, start, record, recorded, age } = site(t)
    const [quorum, single] = [start([layouts.quorum]), start([layouts.single])]
    assert.equal(await quorum.take('a'), 'ok')
    await recorded()
    await age()
    assert.equal(await single.take('b'), 'ok')
    await until('it is recorded', async () => (await record()).some((entry) => !entry.quorum))
    assert.deepEqual([await quorum.take('check'), await quorum.take('c')], ['ok', 'ok'])
  })

  test('a quorum waits for the shared server although the others form a majority first', async (t) => {
    const { layouts, urlOf, start, recorded } = site(t)
    const proxy = await tcpProxy({ port: shared.port })
    t.after(() => proxy.close())
    proxy.delay(30)
    assert.equal(await start([layouts.single]).take('k'), 'ok')
    await recorded()
    // The wait is short, so a stall can make a process miss the server.
    const isRefused = async () => (await start([[urlOf(proxy), ...layouts.quorum.slice(1)]]).take('k')) === NOT_READY
    assert.ok((await isRefused()) || (await isRefused()))
  })

  test('a quorum that starts during an outage decides before its first lease', async (t) => {
    const { layouts, urlOf, start, recorded } = site(t)
    const proxies = await Promise.all(servers.map(({ port }) => tcpProxy({ port })))
    t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
    for (const proxy of proxies) proxy.refuse()
    const next = start([proxies.map(urlOf)])
    assert.equal(await start([layouts.single]).take('k'), 'ok')
    await recorded()
    assert.equal(await next.take('k'), UNAVAILABLE)
    // The client sees the servers return one by one, and a majority that lacks the shared server cannot know of the
    // conflict. The third server therefore stays down.
    for (const proxy of proxies.slice(0, 2)) proxy.heal()
    let result = ''
    await until('the servers answer', async () => {
      result = await next.take('k')
      return result !== UNAVAILABLE
    })
    assert.equal(result, NOT_READY)
  })

  test('a failure to read the record again does not end the refusal', async (t) => {
    const { layouts, start, recorded } = site(t)
    const user = randomUUID()
    await shared.send('ACL', 'SETUSER', user, 'on', '>secret', '~*', '&*', '+@all')
    const next = start([layouts['hash-tag'].replace('//', `//${user}:secret@`)])
    assert.equal(await start([layouts.single]).take('k'), 'ok')
    await recorded()
    assert.equal(await next.take('k'), NOT_READY)
    await shared.send('ACL', 'SETUSER', user, 'resetkeys', '~*{*')
    await until('a read has failed', async () => {
      await next.take('k')
      return JSON.stringify(await shared.send('ACL', 'LOG')).includes(user)
    })
    assert.equal(await next.take('k'), NOT_READY)
    // A user who has never been able to read the record is not stopped.
    assert.equal(await start([layouts['hash-tag'].replace('//', `//${user}:secret@`)]).take('other'), 'ok')
  })

  for (const to of ['hash-tag', 'quorum'] as const) {
    const run = (store: string | string[], ...command: string[]) => [
      ...['run', '--no-wait', ...[store].flat().flatMap((url) => ['--store', url]), randomUUID(), '--'],
      ...command,
    ]

    test(`the two deploys to ${to} work with nested runs of the CLI`, async (t) => {
      const { layouts, age } = site(t)
      const nested = (inner: string | string[]) => run(layouts.single, process.execPath, MAIN, ...run(inner, 'true'))
      const succeeds = async (args: string[], env = {}) => {
        const { code, stderr } = await cli.run(args, { env })
        assert.equal(code, 0, stderr)
      }
      await succeeds(nested(layouts[to]))
      const refused = await cli.run(run(layouts[to], 'true'))
      assert.match(refused.stderr, /another client recently used the namespace/)
      await age()
      const mixed = { HOLDFAST_REDIS_LAYOUT: 'mixed' }
      await succeeds(nested(layouts[to]), mixed)
      await succeeds(run(layouts[to], 'true'))
      await succeeds(nested(layouts[to]), mixed)
    })
  }
})
