/** Real processes run the guide's example, and a mock counts each tenant's sockets. */
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './job-servers.js'

const TENANTS = 200

async function startMock(t) {
  const open = new Map<Socket, { pid: number; tenant: string }>()
  const overlaps: string[] = []
  const server = createServer((socket) => {
    socket.on('error', () => {}).on('close', () => open.delete(socket))
    socket.once('data', async (line) => {
      const [pid, tenant] = String(line).trim().split(' ')
      const earlier = [...open.keys()].filter((other) => open.get(other).tenant === tenant)
      open.set(socket, { pid: Number(pid), tenant })
      // After a stall, the mock can read the end of one socket and the start of the next in either order.
      for (let turn = 0; turn < 5; turn++) await sleep(10)
      if (earlier.some((other) => open.has(other))) overlaps.push(tenant)
    })
  }).listen(0, '127.0.0.1')
  t.after(() => void server.close())
  await once(server, 'listening')
  return { port: server.address().port, open, overlaps }
}

describe('200 sockets survive a deploy, a kill and a restart of the store', { concurrency: true }, () => {
  for (const [name, start] of Object.entries(SERVERS))
    test(name, async (t) => {
      const { server, url } = await start()
      const { port, open, overlaps } = await startMock(t)
      const replicas = []
      t.after(async () => {
        while (replicas.length > 0) await stopOldest('SIGKILL')
        await server.end()
      })
      async function add() {
        const child = fork(new URL('./distribution-replica.js', import.meta.url), [url, port, TENANTS], {
          stdio: 'ignore',
        })
        replicas.push(child)
        await once(child, 'message')
      }
      async function stopOldest(signal: string) {
        const child = replicas.shift()
        if (child.kill(signal)) await once(child, 'exit')
      }
      const isWhole = async () => {
        const sockets = [...open.values()].filter(({ pid }) => replicas.some((child) => child.pid === pid))
        return open.size === TENANTS && new Set(sockets.map(({ tenant }) => tenant)).size === TENANTS
      }
      const recovers = (event: string) => until(`every tenant has one socket after ${event}`, isWhole, 120_000)

      await Promise.all([add(), add(), add()])
      await recovers('the start')
      for (const socket of open.keys()) socket.destroy()
      open.clear()
      await recovers('the mock has dropped them')
      for (let count = 0; count < 3; count++) {
        await add()
        await stopOldest('SIGTERM')
        await recovers('a step of the deploy')
      }
      await server.kill()
      await server.start()
      // The dead replica's keys can move only if the others have got over the restart.
      const victim = open.values().next().value.pid
      replicas.sort((a, b) => Number(b.pid === victim) - Number(a.pid === victim))
      await stopOldest('SIGKILL')
      await recovers('the restart and the kill')
      await sleep(100)
      assert.deepEqual(overlaps, [])
    })
})
