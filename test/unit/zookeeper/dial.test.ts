/** Choosing a server, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { resumeSession, startSession } from '../../../src/stores/zookeeper/client/dial.js'

/** Says how a server treats a handshake that starts at `now`. */
type Server = (now: number) => { afterMs: number; refuses?: boolean }

const silent: Server = () => ({ afterMs: 1e6 })
const down: Server = () => ({ afterMs: 1, refuses: true })
const slow = (afterMs: number) => () => ({ afterMs })
const electing =
  (untilMs: number, afterMs = 60) =>
  (now: number) => ({ afterMs, refuses: now < untilMs })

async function dial(how: typeof resumeSession, ...servers: Server[]) {
  const env = virtualEnvironment('dial')
  const { clock } = env
  const start = clock.now()
  const connections = []
  /** The connection whose handshake a server accepted last, and which therefore has a resumed session. */
  let owner: unknown
  const options = {
    servers: servers.map((_, port) => ({ host: 'zk', port })),
    clock,
    timeoutMs: 3_000,
    open: ({ port }) => connections[connections.push({ port, isOpen: true }) - 1],
    probe: (connection, withinMs) => options.handshake(connection, withinMs, false),
    handshake: (connection, withinMs, takesSession = true) =>
      new Promise((resolve, reject) => {
        const { afterMs, refuses } = servers[connection.port](clock.now() - start)
        connection.end = (reason) => {
          connection.isOpen = false
          reject(new Error(reason))
        }
        clock.timer(Math.min(afterMs, withinMs), () => {
          if (afterMs > withinMs || refuses) return connection.end(refuses ? 'refused' : 'timed out')
          if (connection.isOpen && takesSession) owner = connection
          resolve({})
        })
      }),
  }
  const result = await env.runUntil(
    how(options as never, 370).catch((error) => error),
    60_000,
  )
  const ms = clock.now() - start
  const count = connections.length
  await env.runUntil(new Promise((resolve) => clock.timer(10_000, () => resolve(0))), 60_000)
  assert.equal(connections.length, count, 'dialling went on')
  assert.deepEqual(
    connections.filter(({ isOpen }) => isOpen),
    result.connection ? [result.connection] : [],
  )
  if (how !== startSession && result.connection) assert.equal(result.connection, owner)
  return { port: result.server?.port, message: result.message, ms, count }
}

for (const how of [resumeSession, startSession]) {
  test(`${how.name}: a silent server does not delay the use of those that finish an election`, async () => {
    for (let endsAt = 600; endsAt < 2_500; endsAt += 100)
      for (let at = 0; at < 3; at++) {
        const { port, ms } = await dial(how, ...[0, 1, 2].map((each) => (each === at ? silent : electing(endsAt))))
        assert.ok(port !== undefined && port !== at && ms <= endsAt + 400, `${ms} ms for an election of ${endsAt} ms`)
      }
  })

  test(`${how.name}: distant servers are also asked again`, async () => {
    const { port, ms } = await dial(how, electing(2_000, 600), silent)
    assert.ok(port === 0 && ms < 3_500, `${ms} ms`)
  })

  test(`${how.name}: a slow server gets its whole time while the others refuse`, async () => {
    const { port, ms } = await dial(how, down, slow(2_900), down)
    assert.ok(port === 1 && ms < 3_300, `${ms} ms`)
  })

  test(`${how.name}: one connection remains if two servers respond together`, async () => {
    for (let afterMs = 400; afterMs < 1_500; afterMs += 20)
      assert.notEqual((await dial(how, electing(700, 200), slow(afterMs))).port, undefined)
  })

  test(`${how.name}: gives up with every server's failure`, async () => {
    const { message, ms, count } = await dial(how, down, silent, down)
    assert.deepEqual(message.split('; ').sort(), ['zk:0: refused', 'zk:1: timed out', 'zk:2: refused'])
    assert.ok(ms < 3_500 && count < 32, `${count} connections in ${ms} ms`)
  })
}

test('a session resumes soon after a failover that swallowed its handshakes, whenever that ends', async () => {
  for (const promptMs of [370, 3_000])
    for (const size of [1, 3])
      for (let endsAt = 100; endsAt < 2_200 * size; endsAt += 100) {
        const server: Server = (now) => ({ afterMs: now < endsAt ? 1e6 : 120 })
        const { port, ms } = await dial((options) => resumeSession(options, promptMs), ...Array(size).fill(server))
        assert.ok(port !== undefined && ms <= endsAt + 1_000, `${ms} ms for an outage of ${endsAt} ms`)
      }
})

test('probes do not delay a session whose servers are all slow', async () => {
  assert.equal((await dial(resumeSession, slow(2_900))).ms, 2_900)
  assert.equal((await dial(resumeSession, slow(2_900), slow(2_900), slow(2_900))).ms, 3 * 370 + 2_900)
})

test('a server that is slow only to resume a session gets its whole time after one probe', async () => {
  const withFastProbes = (options) => {
    const probe = async (connection) => Object.assign(connection, { isOpen: false, end() {} })
    return resumeSession({ ...options, probe }, 370)
  }
  const { port, count } = await dial(withFastProbes, slow(2_900))
  assert.deepEqual({ port, count }, { port: 0, count: 3 })
})
