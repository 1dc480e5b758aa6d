/** Our client of ZooKeeper's protocol, without any lease: on a real server, and before what is none. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { after, describe, test } from 'node:test'
import { tcpProxy } from '../../../src/faults/index.js'
import { SeededRandom } from '../../../src/simulation/random.js'
import { codeOf } from '../../../src/stores/zookeeper/client/errors.js'
import {
  check,
  createContainer,
  createPersistent,
  createSequential,
  deleteNode,
  getChildren,
  getData,
  type Request,
  setData,
} from '../../../src/stores/zookeeper/client/messages.js'
import { NEVER_CANCELLED } from '../../../src/util/cancellation.js'
import { relay } from '../../support/relay.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/until.js'
import { fuzz } from '../../support/zookeeper/fuzz.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const server = await zookeeperServer({ settings: ['maxSessionTimeout=60000'] })
after(() => server.end())
const at = (port: number) => ({ servers: [{ host: '127.0.0.1', port }] })
const refused = async (asked: Promise<unknown>) =>
  asked.then(
    () => 'done',
    (error) => codeOf(error),
  )

describe('the client of ZooKeeper', { concurrency: true }, () => {
  test('answers that come byte by byte are whole', async () => {
    const torn = await relay(server.port, (piece, client) => {
      for (const byte of piece) client.write(Buffer.from([byte]))
    })
    const raw = await rawClient(server, undefined, at(torn.port))
    const folder = (await raw.ask(createPersistent('/torn', Buffer.from('é'.repeat(500)), 'anyone'))).path
    await Promise.all(
      Array.from({ length: 50 }, (_, n) => raw.ask(createPersistent(`${folder}/${n}`, Buffer.alloc(0), 'anyone'))),
    )
    assert.equal((await raw.ask(getChildren(folder))).length, 50)
    assert.equal((await raw.ask(getData(folder))).data.toString(), 'é'.repeat(500))
    await raw.close()
    torn.close()
  })

  test('changes that are asked for at once are one, and what is refused of them is refused alone', async () => {
    const raw = await rawClient(server)
    const folders = Array.from({ length: 300 }, (_, n) => `/at-once-${n}`)
    await Promise.all(folders.map((folder) => raw.ask(createContainer(folder, 'anyone'))))
    const inLine = (folder: string) => raw.ask(createSequential(`${folder}/x-`, Buffer.alloc(0), 'anyone'))
    const made = await Promise.all(folders.map(inLine))
    for (const [n, { path, czxid }] of made.entries()) {
      assert.equal(path, `${folders[n]}/x-0000000000`)
      assert.equal((await raw.ask(getData(path))).stat.czxid, czxid)
    }
    assert.equal(new Set(made.map(({ czxid }) => czxid)).size, 2, 'as many as fit into one message')
    // Two in one line are told apart by their changes.
    const [one, two] = await Promise.all([inLine('/at-once-0'), inLine('/at-once-0')])
    assert.ok(one.czxid < two.czxid)
    const gone = deleteNode('/at-once-0/nobody')
    const [refusal, ...others] = await Promise.allSettled([raw.ask(gone), ...folders.slice(1).map(inLine)])
    assert.equal(refusal.status === 'rejected' && codeOf(refusal.reason), 'no-node')
    assert.ok(others.every(({ status }) => status === 'fulfilled'))
    for (const folder of folders.slice(1)) assert.equal((await raw.ask(getChildren(folder))).length, 2)
    await raw.close()
  })

  test("the server's every no has its name", async () => {
    const raw = await rawClient(server)
    const other = await rawClient(server, { user: 'a', password: 'b' })
    const make = (path: string): Request<unknown> => createPersistent(path, Buffer.alloc(0), 'anyone')
    await raw.ask(make('/no'))
    await raw.ask(make('/no/child'))
    const passing = await raw.ask(createSequential('/no/passing-', Buffer.alloc(0), 'anyone'))
    await other.ask(createPersistent('/no/private', Buffer.alloc(0), 'creator'))
    assert.deepEqual(
      {
        none: await refused(raw.ask(getData('/no/where'))),
        parent: await refused(raw.ask(make('/no/where/at/all'))),
        twice: await refused(raw.ask(make('/no/child'))),
        full: await refused(raw.ask(deleteNode('/no'))),
        version: await refused(raw.ask(check('/no/child', 1))),
        gone: await refused(raw.ask(check('/no/where', 0))),
        private: await refused(raw.ask(getData('/no/private'))),
        below: await refused(raw.ask(make(`${passing.path}/child`))),
        right: await refused(raw.ask(check('/no/child', 0))),
      },
      {
        ...{ none: 'no-node', parent: 'no-node', twice: 'node-exists', full: 'not-empty', version: 'bad-version' },
        ...{ gone: 'no-node', private: 'denied', below: 'other', right: 'done' },
      },
    )
    await Promise.all([raw.close(), other.close()])
  })

  test('a session goes on through a broken connection, and hears what happened meanwhile (B182)', async () => {
    const link = await tcpProxy({ port: server.port })
    const [raw, other] = [await rawClient(server, undefined, at(link.port)), await rawClient(server)]
    const { sessionId } = raw.client.session ?? assert.fail()
    const mine = await raw.ask(createSequential('/resumed-', Buffer.alloc(0), 'anyone'))
    const watched = await other.ask(createPersistent('/watched', Buffer.alloc(0), 'anyone'))
    const told: string[] = []
    await raw.client.watch(getData(watched.path, true), 'data', watched.path, () => told.push('data'))
    await raw.client.watch(getChildren(watched.path, true), 'children', watched.path, () => told.push('children'))
    link.refuse()
    link.cut()
    await until('it notices', async () => !raw.client.isConnected)
    assert.equal(await refused(raw.ask(getData('/'))), null)
    await other.ask(setData(watched.path, Buffer.from('new')))
    await other.ask(createPersistent(`${watched.path}/child`, Buffer.alloc(0), 'anyone'))
    link.heal()
    await until('both are told', async () => told.length === 2)
    assert.equal(raw.client.session?.sessionId, sessionId)
    assert.equal((await other.ask(getData(mine.path))).stat.ephemeralOwner, sessionId)
    await Promise.all([raw.close(), other.close()])
    await link.close()
  })

  test('a session that the server has ended is followed by a new one', async () => {
    const link = await tcpProxy({ port: server.port })
    const ended: bigint[] = []
    const other = await rawClient(server)
    const raw = await rawClient(server, undefined, {
      ...at(link.port),
      timeoutMs: 5_000,
      onExpired: ({ sessionId }) => ended.push(sessionId),
    })
    const first = raw.client.session
    const mine = await raw.ask(createSequential('/expired-', Buffer.alloc(0), 'anyone'))
    link.hole()
    await until('its node goes', async () => (await refused(other.ask(getData(mine.path)))) === 'no-node')
    assert.deepEqual(ended, [])
    link.heal()
    await until('it is told', async () => ended.length === 1)
    assert.deepEqual(ended, [first?.sessionId])
    assert.notEqual((await raw.client.ensureConnected(NEVER_CANCELLED)).sessionId, first?.sessionId)
    await Promise.all([raw.close(), other.close()])
    await link.close()
  })

  test('servers are tried in an order of its own, each one until one answers', async () => {
    const asked: number[] = []
    const dead = await Promise.all(
      [0, 1, 2, 3].map(async (number) => {
        const each = createServer((socket) => {
          asked.push(number)
          socket.destroy()
        }).listen(0, '127.0.0.1')
        await once(each, 'listening')
        return each
      }),
    )
    const ports = dead.map((each) => (each.address() as AddressInfo).port)
    const servers = [...ports, server.port].map((port) => ({ host: '127.0.0.1', port }))
    const orders = new Set<string>()
    for (let i = 0; i < 12; i++) {
      asked.length = 0
      const raw = await rawClient(server, undefined, { servers })
      assert.equal(new Set(asked).size, asked.length, 'one was asked twice')
      orders.add(asked.join())
      await raw.close()
    }
    assert.ok(orders.size > 3, `only ${[...orders].join(' | ')}`)
    for (const each of dead) each.close()
  })

  for (const [what, says, expected] of [
    ['Redis', '-ERR unknown command\r\n', /not ZooKeeper's protocol/],
    ['a web server', 'HTTP/1.1 400 Bad Request\r\n\r\n', /not ZooKeeper's protocol/],
    ['SSH', 'SSH-2.0-OpenSSH_9.2\r\n', /not ZooKeeper's protocol/],
    ['a server that hangs up', null, /closed the connection/],
    ['a server that says nothing', '', /no answer within \d+ ms/],
  ] as const) {
    test(`${what} in its place is told apart`, async () => {
      const strange = createServer((socket) => {
        socket.on('error', () => {})
        if (says === null) socket.end()
        else socket.write(says)
      }).listen(0, '127.0.0.1')
      await once(strange, 'listening')
      const { port } = strange.address() as AddressInfo
      await assert.rejects(rawClient(server, undefined, { ...at(port), timeoutMs: 6_000 }), (error: Error) => {
        assert.match(error.message, expected)
        assert.ok(error.message.startsWith(`127.0.0.1:${port}: `) && !error.message.includes('\n'), error.message)
        return true
      })
      strange.close()
    })
  }

  test('answers with errors in them end every question', async () => {
    const random = new SeededRandom('zookeeper')
    const { ends } = await fuzz(server, 4_000, () => random.next())
    assert.ok((ends.get('answered') ?? 0) > 50 && ends.size > 5, 'the errors were too small, or too large')
  })
})
