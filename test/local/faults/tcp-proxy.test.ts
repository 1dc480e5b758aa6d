import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import test, { afterEach, beforeEach } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { settle } from '../../support/waiting/settle.js'

/** A server that records its input and echoes it in upper case. */
class Echo {
  received = ''
  readonly sockets = new Set<Socket>()
  readonly ends: string[] = []
  #server: Server | undefined
  #port = 0

  async start(): Promise<number> {
    this.#server = createServer((socket) => {
      this.sockets.add(socket)
      socket.on('data', (bytes) => {
        this.received += `${bytes}`
        socket.write(`${bytes}`.toUpperCase())
      })
      socket.on('end', () => this.ends.push('end'))
      socket.on('error', () => this.ends.push('reset'))
      socket.on('close', () => this.sockets.delete(socket))
    }).listen(this.#port, '127.0.0.1')
    await once(this.#server, 'listening')
    this.#port = (this.#server.address() as AddressInfo).port
    return this.#port
  }

  async stop(): Promise<void> {
    const server = this.#server
    if (!server?.listening) return
    for (const each of this.sockets) each.destroy()
    server.close()
    await once(server, 'close')
  }
}

class Client {
  received = ''
  closeReason = ''
  readonly socket: Socket
  constructor(port: number) {
    this.socket = connect(port, '127.0.0.1').setNoDelay(true)
    this.socket.on('data', (bytes) => {
      this.received += `${bytes}`
    })
    this.socket.on('end', () => {
      this.closeReason ||= 'end'
    })
    this.socket.on('error', (error: NodeJS.ErrnoException) => {
      this.closeReason ||= error.code ?? 'error'
    })
  }
  send(text: string): void {
    this.socket.write(text)
  }
}

let echo: Echo
let proxy: TcpProxy
let clients: Client[]

beforeEach(async () => {
  echo = new Echo()
  proxy = await tcpProxy({ port: await echo.start() })
  clients = []
})

afterEach(async () => {
  for (const { socket } of clients) socket.destroy()
  await proxy.close()
  await proxy.close()
  await echo.stop()
})

const newClient = () => {
  const client = new Client(proxy.port)
  clients.push(client)
  return client
}

async function until(what: string, holds: () => boolean): Promise<void> {
  for (const end = performance.now() + 20_000; !holds(); await sleep(2))
    if (performance.now() > end)
      assert.fail(`timed out waiting for ${what}; received ${clients.map((each) => each.received)}`)
}

/** Returns a client that has completed one round trip. */
async function connectClient(): Promise<Client> {
  const client = newClient()
  client.send('a')
  await until('the first reply', () => client.received === 'A')
  return client
}

/** Asserts that a new connection works. */
async function assertServes(): Promise<void> {
  const client = newClient()
  client.send('z')
  await until('a reply on a new connection', () => client.received === 'Z')
}

test('forwards and counts data, and forwards FIN and RST', async () => {
  const first = await connectClient()
  const second = await connectClient()
  first.send('bc')
  await until('both letters', () => first.received === 'ABC')
  assert.deepEqual([proxy.open, proxy.counts.connections], [2, 2])
  assert.deepEqual([proxy.counts.requestBytes, proxy.counts.replyBytes], [4, 4])
  first.socket.end()
  await until('the end at the server', () => echo.ends.length === 1)
  await until('the end at the client', () => first.closeReason === 'end')
  await until('one left', () => proxy.open === 1)
  for (const each of echo.sockets) each.resetAndDestroy()
  await until('the reset at the client', () => second.closeReason === 'ECONNRESET')
  await until('none left', () => proxy.open === 0)
})

test('forwards a large payload intact', async () => {
  const client = newClient()
  client.send('x'.repeat(3_000_000))
  await until('the whole payload', () => client.received.length === 3_000_000)
  assert.ok(/^X+$/.test(client.received))
})

test('hole: drops all traffic, and only connections that lost nothing recover after heal()', async () => {
  const active = await connectClient()
  const idle = await connectClient()
  const dropped = await connectClient()
  proxy.hole()
  active.send('b')
  const late = newClient()
  late.send('c')
  for (const each of [...echo.sockets].slice(2)) each.destroy()
  await until('both bytes are dropped', () => proxy.counts.lostRequestBytes === 2)
  await settle()
  assert.deepEqual([echo.received, active.received, late.received, dropped.closeReason], ['aaa', 'A', '', ''])
  assert.deepEqual([proxy.counts.lostRequestBytes, proxy.open], [2, 4])
  proxy.heal()
  for (const each of [active, late, idle]) each.send('d')
  await until('a reply on the idle connection', () => idle.received === 'AD')
  await assertServes()
  await settle()
  assert.deepEqual([echo.received, active.received, late.received], ['aaadz', 'A', ''])
  assert.deepEqual([active.closeReason, late.closeReason, dropped.closeReason], ['', '', ''], 'no client sees a close')
})

test('hole: the server does not see a client disconnect', async () => {
  const client = await connectClient()
  proxy.hole()
  client.socket.destroy()
  await settle()
  proxy.heal()
  await settle()
  assert.deepEqual([echo.ends, echo.sockets.size], [[], 1])
})

test('loseReplies: forwards requests and drops replies, also on new connections', async () => {
  const client = await connectClient()
  proxy.loseReplies()
  client.send('b')
  newClient().send('c')
  await until('both requests', () => echo.received.length === 3)
  client.send('d')
  await until('the next request', () => echo.received.length === 4)
  await until('the replies are dropped', () => proxy.counts.lostReplyBytes === 3)
  assert.deepEqual([client.received, proxy.counts.lostReplyBytes], ['A', 3])
  proxy.heal()
  client.send('e')
  await assertServes()
  assert.deepEqual([client.received, echo.received.includes('e')], ['A', false])
})

test('after a dropped reply, later replies are dropped too, so none is mismatched', async () => {
  const client = await connectClient()
  proxy.loseReplies()
  client.send('b')
  await until('the reply is dropped', () => proxy.counts.lostReplyBytes === 1)
  proxy.delay(1)
  client.send('c')
  await settle()
  assert.equal(client.received, 'A')
})

test('loseRequests: drops requests and forwards unsolicited server data', async () => {
  const client = await connectClient()
  proxy.loseRequests()
  client.send('b')
  for (const each of echo.sockets) each.write('!')
  await until('the unsolicited data', () => client.received === 'A!')
  await settle()
  assert.deepEqual([echo.received, proxy.counts.lostRequestBytes], ['a', 1])
  proxy.heal()
  await assertServes()
})

test('hang: delivers buffered data in order at heal(), even from disconnected clients', async () => {
  const client = await connectClient()
  proxy.hang()
  client.send('b')
  client.send('c')
  const left = newClient()
  left.send('d')
  await settle()
  left.socket.destroy()
  await settle()
  assert.equal(echo.received, 'a')
  proxy.heal()
  await until('the buffered data', () => client.received === 'ABC' && /d/.test(echo.received))
  await until('no more than one left', () => proxy.open === 1)
})

test('delay: applies per direction and preserves order', async () => {
  const client = await connectClient()
  for (const ms of [{ requests: 80 }, { replies: 80 }, { requests: 40, replies: 40 }]) {
    const [received, replied] = [echo.received, client.received]
    const began = performance.now()
    proxy.delay(ms)
    client.send('b')
    await until('the request', () => echo.received === `${received}b`)
    const arrived = performance.now() - began
    await until('the reply', () => client.received === `${replied}B`)
    const back = performance.now() - began
    assert.ok(arrived >= (ms.requests ?? 0), `the request took ${arrived} ms`)
    assert.ok(back >= 80, `the round trip took ${back} ms`)
  }
  proxy.delay(40)
  client.send('c')
  proxy.delay(0)
  client.send('d')
  await until('both', () => client.received.endsWith('CD'))
})

test('a delayed request arrives on schedule despite a disconnect and heal()', async () => {
  const client = await connectClient()
  proxy.delay({ requests: 150 })
  const began = performance.now()
  client.send('b')
  await settle(0)
  client.socket.destroy()
  proxy.heal()
  await assertServes()
  await until('the late request', () => echo.received.includes('b'))
  assert.ok(performance.now() - began >= 150)
  await until('the end after it', () => echo.ends.length > 0)
})

test('cut: every connection is reset at once, on both sides; new ones work', async () => {
  const environment = virtualEnvironment(1)
  await proxy.close()
  await echo.stop()
  proxy = await tcpProxy({ port: await echo.start(), environment })
  const client = await connectClient()
  proxy.delay(2_000)
  client.send('b')
  await settle(0)
  proxy.cut()
  await until('the reset at the client', () => client.closeReason === 'ECONNRESET')
  await until('the reset at the server', () => echo.ends.join() === 'reset')
  assert.equal(proxy.open, 0)
  proxy.heal()
  await assertServes()
  await environment.advance(2_000)
  await settle()
  assert.equal(echo.received, 'az', 'buffered data is discarded')
})

test('refuse: resets new connections and keeps existing ones', async () => {
  const client = await connectClient()
  proxy.refuse()
  const refused = newClient()
  await until('refused', () => refused.closeReason === 'ECONNRESET')
  client.send('b')
  await until('a reply', () => client.received === 'AB')
  assert.deepEqual([proxy.counts.refused, proxy.open], [1, 1])
  proxy.heal()
  await assertServes()
})

test('halfOpen: closes the server side without notifying the client', async () => {
  const client = await connectClient()
  proxy.halfOpen()
  await until('the close at the server', () => echo.sockets.size === 0)
  client.send('b')
  await assertServes()
  await settle()
  assert.deepEqual([client.received, client.closeReason], ['A', ''])
})

test('silence: existing connections pass nothing and stay open, even after heal()', async () => {
  const client = await connectClient()
  const [serverSide] = echo.sockets
  proxy.silence()
  proxy.heal()
  client.send('lost')
  serverSide?.write('lost')
  await assertServes()
  await settle()
  assert.deepEqual([client.received, client.closeReason, serverSide?.destroyed], ['A', '', false])
  assert.doesNotMatch(echo.received, /lost/)
})

test('latencyMs adds to a delay, and remains after heal()', async () => {
  await assert.rejects(tcpProxy({ port: 1, latencyMs: -1 }), /latencyMs must be/)
  await proxy.close()
  await echo.stop()
  proxy = await tcpProxy({ port: await echo.start(), latencyMs: 100 })
  const client = await connectClient()
  const roundTripMs = async () => {
    const startedAt = performance.now()
    client.send('b')
    await once(client.socket, 'data')
    return performance.now() - startedAt
  }
  proxy.delay(50)
  assert.ok((await roundTripMs()) >= 195)
  proxy.heal()
  assert.ok((await roundTripMs()) >= 95)
})

test('a server restart disconnects clients unless keepClients is set', async () => {
  const dropped = await connectClient()
  await echo.stop()
  await until('the disconnect', () => dropped.closeReason !== '')
  const refused = newClient()
  await until('the reset of a new connection', () => refused.closeReason === 'ECONNRESET')
  await echo.start()

  proxy.keepClients()
  const kept = await connectClient()
  await echo.stop()
  await settle()
  kept.send('b')
  await settle()
  assert.deepEqual([kept.received, kept.closeReason], ['A', ''])
  await echo.start()
  await until('the next server', () => kept.received === 'AB')
  kept.send('c')
  await until('a second reply', () => kept.received === 'ABC')
  assert.ok(proxy.counts.reconnections >= 1)

  proxy.keepClients(false)
  await echo.stop()
  await until('the disconnect', () => kept.closeReason !== '')
})

test('close: resets connections and stops listening', async () => {
  const client = await connectClient()
  await proxy.close()
  await until('reset', () => client.closeReason === 'ECONNRESET')
  const late = newClient()
  await until('refused', () => late.closeReason === 'ECONNREFUSED')
})
