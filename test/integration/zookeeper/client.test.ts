/** The ZooKeeper protocol client, against a real server and against servers that use other protocols. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { after, describe, test } from 'node:test'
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
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { relay } from '../../support/network/relay.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { fuzz } from '../../support/zookeeper/fuzz.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const server = await zookeeperServer({ settings: ['maxSessionTimeout=60000'] })
after(() => server.end())
const at = (port: number) => ({ servers: [{ host: '127.0.0.1', port }] })
const resultCode = async (response: Promise<unknown>) =>
  response.then(
    () => 'done',
    (error) => codeOf(error),
  )

describe('ZooKeeper client', { concurrency: true }, () => {
  test('reassembles responses that arrive byte by byte', async () => {
    const fragmenting = await relay(server.port, (piece, client) => {
      for (const byte of piece) client.write(Buffer.from([byte]))
    })
    const raw = await rawClient(server, undefined, at(fragmenting.port))
    const parentPath = (await raw.send(createPersistent('/torn', Buffer.from('é'.repeat(500)), 'anyone'))).path
    await Promise.all(
      Array.from({ length: 50 }, (_, n) => raw.send(createPersistent(`${parentPath}/${n}`, Buffer.alloc(0), 'anyone'))),
    )
    assert.equal((await raw.send(getChildren(parentPath))).length, 50)
    assert.equal((await raw.send(getData(parentPath))).data.toString(), 'é'.repeat(500))
    await raw.close()
    fragmenting.close()
  })

  test('batches concurrent writes, and a rejected write does not fail the others', async () => {
    const raw = await rawClient(server)
    const parentPaths = Array.from({ length: 300 }, (_, n) => `/at-once-${n}`)
    await Promise.all(parentPaths.map((parentPath) => raw.send(createContainer(parentPath, 'anyone'))))
    const enqueue = (parentPath: string) => raw.send(createSequential(`${parentPath}/x-`, Buffer.alloc(0), 'anyone'))
    const made = await Promise.all(parentPaths.map(enqueue))
    for (const [n, { path, czxid }] of made.entries()) {
      assert.equal(path, `${parentPaths[n]}/x-0000000000`)
      assert.equal((await raw.send(getData(path))).stat.czxid, czxid)
    }
    assert.equal(new Set(made.map(({ czxid }) => czxid)).size, 2, '300 writes need two batches')
    // Entries with the same parent need distinct transaction IDs.
    const [one, two] = await Promise.all([enqueue('/at-once-0'), enqueue('/at-once-0')])
    assert.ok(one.czxid < two.czxid)
    const gone = deleteNode('/at-once-0/missing')
    const [refusal, ...others] = await Promise.allSettled([raw.send(gone), ...parentPaths.slice(1).map(enqueue)])
    assert.equal(refusal.status === 'rejected' && codeOf(refusal.reason), 'no-node')
    assert.ok(others.every(({ status }) => status === 'fulfilled'))
    for (const parentPath of parentPaths.slice(1)) assert.equal((await raw.send(getChildren(parentPath))).length, 2)
    await raw.close()
  })

  test('maps server errors to codes', async () => {
    const raw = await rawClient(server)
    const other = await rawClient(server, { user: 'a', password: 'b' })
    const make = (path: string): Request<unknown> => createPersistent(path, Buffer.alloc(0), 'anyone')
    await raw.send(make('/no'))
    await raw.send(make('/no/child'))
    const ephemeral = await raw.send(createSequential('/no/passing-', Buffer.alloc(0), 'anyone'))
    await other.send(createPersistent('/no/private', Buffer.alloc(0), 'creator'))
    assert.deepEqual(
      {
        none: await resultCode(raw.send(getData('/no/where'))),
        parent: await resultCode(raw.send(make('/no/where/at/all'))),
        twice: await resultCode(raw.send(make('/no/child'))),
        full: await resultCode(raw.send(deleteNode('/no'))),
        version: await resultCode(raw.send(check('/no/child', 1))),
        gone: await resultCode(raw.send(check('/no/where', 0))),
        private: await resultCode(raw.send(getData('/no/private'))),
        below: await resultCode(raw.send(make(`${ephemeral.path}/child`))),
        right: await resultCode(raw.send(check('/no/child', 0))),
      },
      {
        ...{ none: 'no-node', parent: 'no-node', twice: 'node-exists', full: 'not-empty', version: 'bad-version' },
        ...{ gone: 'no-node', private: 'denied', below: 'other', right: 'done' },
      },
    )
    await Promise.all([raw.close(), other.close()])
  })

  test('B182: a session survives a reconnection and receives the watch events it missed', async () => {
    const link = await tcpProxy({ port: server.port })
    const [raw, other] = [await rawClient(server, undefined, at(link.port)), await rawClient(server)]
    const { sessionId } = raw.client.session ?? assert.fail()
    const mine = await raw.send(createSequential('/resumed-', Buffer.alloc(0), 'anyone'))
    const watched = await other.send(createPersistent('/watched', Buffer.alloc(0), 'anyone'))
    const events: string[] = []
    await raw.client.watch(getData(watched.path, true), 'data', watched.path, () => events.push('data'))
    await raw.client.watch(getChildren(watched.path, true), 'children', watched.path, () => events.push('children'))
    link.refuse()
    link.cut()
    await until('the client is disconnected', async () => !raw.client.isConnected)
    assert.equal(await resultCode(raw.send(getData('/'))), null)
    await other.send(setData(watched.path, Buffer.from('new')))
    await other.send(createPersistent(`${watched.path}/child`, Buffer.alloc(0), 'anyone'))
    link.heal()
    await until('both watches fire', async () => events.length === 2)
    assert.equal(raw.client.session?.sessionId, sessionId)
    assert.equal((await other.send(getData(mine.path))).stat.ephemeralOwner, sessionId)
    await Promise.all([raw.close(), other.close()])
    await link.close()
  })

  test('starts a new session after the old one expires', async () => {
    const link = await tcpProxy({ port: server.port })
    const ended: bigint[] = []
    const other = await rawClient(server)
    const raw = await rawClient(server, undefined, {
      ...at(link.port),
      timeoutMs: 5_000,
      onExpired: ({ sessionId }) => ended.push(sessionId),
    })
    const first = raw.client.session
    const mine = await raw.send(createSequential('/expired-', Buffer.alloc(0), 'anyone'))
    link.hole()
    await until(
      'the ephemeral znode is deleted',
      async () => (await resultCode(other.send(getData(mine.path)))) === 'no-node',
    )
    assert.deepEqual(ended, [])
    link.heal()
    await until('the expiry is reported', async () => ended.length === 1)
    assert.deepEqual(ended, [first?.sessionId])
    assert.notEqual((await raw.client.ensureConnected(NEVER_CANCELLED)).sessionId, first?.sessionId)
    await Promise.all([raw.close(), other.close()])
    await link.close()
  })

  test('tries servers in random order until one responds', async () => {
    const tried: number[] = []
    const dead = await Promise.all(
      [0, 1, 2, 3].map(async (number) => {
        const each = createServer((socket) => {
          tried.push(number)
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
      tried.length = 0
      const start = performance.now()
      const raw = await rawClient(server, undefined, { servers })
      // A server that has refused is asked again every 250 ms, for as long as the live one takes.
      const rounds = 1 + Math.floor((performance.now() - start) / 250)
      for (const number of tried)
        assert.ok(tried.filter((each) => each === number).length <= rounds, 'a server was tried again too soon')
      orders.add([...new Set(tried)].join())
      await raw.close()
    }
    assert.ok(orders.size > 3, `only ${[...orders].join(' | ')}`)
    for (const each of dead) each.close()
  })

  for (const [what, banner, expected] of [
    ['Redis', '-ERR unknown command\r\n', /invalid response .*ZooKeeper server/],
    ['a web server', 'HTTP/1.1 400 Bad Request\r\n\r\n', /invalid response .*ZooKeeper server/],
    ['SSH', 'SSH-2.0-OpenSSH_9.2\r\n', /invalid response .*ZooKeeper server/],
    ['a server that hangs up', null, /closed the connection/],
    ['an unresponsive server', '', /no response within \d+ ms/],
  ] as const) {
    test(`reports a connection to ${what}`, async () => {
      const otherServer = createServer((socket) => {
        socket.on('error', () => {})
        if (banner === null) socket.end()
        else socket.write(banner)
      }).listen(0, '127.0.0.1')
      await once(otherServer, 'listening')
      const { port } = otherServer.address() as AddressInfo
      await assert.rejects(rawClient(server, undefined, { ...at(port), timeoutMs: 6_000 }), (error: Error) => {
        assert.match(error.message, expected)
        assert.ok(error.message.startsWith(`127.0.0.1:${port}: `) && !error.message.includes('\n'), error.message)
        return true
      })
      otherServer.close()
    })
  }

  test('every request settles when responses are corrupted', async () => {
    const random = new SeededRandom('zookeeper')
    const { ends } = await fuzz(server, 4_000, () => random.next())
    assert.ok((ends.get('succeeded') ?? 0) > 50 && ends.size > 5, 'expected a mix of successes and different errors')
  })
})
