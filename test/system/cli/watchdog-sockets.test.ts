/** The helpers of a process whose commands come and go on different connections. */
import assert from 'node:assert/strict'
import { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, readlinkSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { test } from 'node:test'
import { WatchdogLink } from '../../../src/cli/watchdog/link.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { eventually } from '../../support/cli/fixture.js'

const newestChildren = (count: number) =>
  readFileSync(`/proc/self/task/${process.pid}/children`, 'latin1').trim().split(' ').slice(-count)

async function checkConnections(t, helpers: number): Promise<void> {
  const server = createServer((peer) => peer.resume()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close())
  const environment = systemEnvironment()
  const supervise = async (carriers: number[]) => {
    const lease = { key: 'k', held: true, remainingMs: 60_000 }
    const plan = { graceMs: 1_000, marginMs: 250, lookEveryMs: 100 }
    const link = new WatchdogLink(lease, plan, environment.random.id(), null, environment, () => carriers)
    t.after(() => link.stop())
    assert.ok(await link.ready())
    return link
  }
  await supervise([])
  const peers = []
  for (let round = 0; round < 3; round++) {
    const socket = connect(server.address().port, '127.0.0.1').unref()
    const [[peer]] = await Promise.all([once(server, 'connection'), once(socket, 'connect')])
    peers.push(peer.unref())
    const { fd } = socket._handle
    const links = [await supervise([fd])]
    const pids = newestChildren(helpers)
    for (const pid of pids) assert.equal(readlinkSync(`/proc/${pid}/fd/4`), readlinkSync(`/proc/self/fd/${fd}`))
    links.push(await supervise([fd]))
    assert.deepEqual(newestChildren(helpers), pids)
    for (const link of links) await link.stop()
    socket.destroy()
  }
  await eventually('the connections have ended', () => peers.every((peer) => peer.readableEnded))
}

test('both helpers have a new connection before its command starts, and give up an abandoned one', (t) =>
  checkConnections(t, 2))

test('a command waits for a backup that the process limit keeps from starting', async (t) => {
  const { spawn } = ChildProcess.prototype
  let refusals = 0
  t.mock.method(ChildProcess.prototype, 'spawn', function (options) {
    // The first backup starts. The one that needs the first connection fails twice.
    if (options.file !== '/bin/sh' || !Number.isInteger(options.stdio[4]) || refusals++ >= 2)
      return spawn.call(this, options)
    throw Object.assign(new Error('spawn EAGAIN'), { code: 'EAGAIN' })
  })
  await checkConnections(t, 2)
  assert.ok(refusals > 2)
})

test('without /bin/sh, the watchdog alone gets a new connection, and gives up an abandoned one', (t) => {
  const { spawn } = ChildProcess.prototype
  t.mock.method(ChildProcess.prototype, 'spawn', function (options) {
    return spawn.call(this, options.file === '/bin/sh' ? { ...options, file: '/missing/sh' } : options)
  })
  return checkConnections(t, 1)
})
