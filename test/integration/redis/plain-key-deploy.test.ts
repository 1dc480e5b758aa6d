/** Rolling deploys between holdfast and other lock libraries, each replica in a process of its own. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { ROOT } from '../../support/host/packaging.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { volatileServers } from '../../support/redis/quorum.js'
import { until } from '../../support/waiting/until.js'

const TTL_MS = 3_000
const REPLICA = new URL('../../support/children/lock-user.js', import.meta.url)
/** The script reads only its last arguments. */
const PYTHON = ['/usr/bin/python3', join(ROOT, 'test/support/children/lock-user.py')]

type Replica = JsonChild<{ event: string; at: number }>

const times = ({ events }: Replica, name: string) => events.filter(({ event }) => event === name).map(({ at }) => at)

async function fleet(t: TestContext, serverCount: number, parameter: string) {
  const servers = await volatileServers(serverCount)
  const replicas: Replica[] = []
  t.after(async () => {
    await Promise.all(replicas.map((replica) => replica.kill()))
    await Promise.all(servers.map((server) => server.end()))
  })
  function start(library: string): Replica {
    const query = library === 'holdfast' ? `?trust-restart=yes${parameter}` : ''
    const args = [library, `${TTL_MS}`, ...servers.map(({ port }) => `redis://127.0.0.1:${port}${query}`)]
    replicas.push(new JsonChild(REPLICA, args, { through: library === 'redis-py' ? PYTHON : [] }))
    return replicas.at(-1) as Replica
  }
  function count() {
    const sections = replicas.flatMap((each) => times(each, 'leave').map((to, i) => [times(each, 'enter')[i], to]))
    const overlaps = sections.filter((a) => sections.some((b) => a !== b && a[0] < b[1] && b[0] < a[1]))
    return { sections: sections.length, overlaps: overlaps.length }
  }
  return { start, count }
}

async function eachTakesTurns(...replicas: Replica[]) {
  for (let turn = 0; turn < 5; turn++)
    await Promise.all(replicas.map((replica) => replica.waitFor('leave', replica.events.length)))
}

async function stop({ process }: Replica) {
  process.stdin.write('stop\n')
  assert.deepEqual(await once(process, 'close'), [0, null])
}

async function killWhileHolding(replica: Replica) {
  replica.process.stdin.write('hang\n')
  await replica.waitFor('hanging')
  await sleep(200)
  replica.events.push({ event: 'leave', at: Number(process.hrtime.bigint() / 1000n) })
  await replica.kill()
}

describe('a rolling deploy', { concurrency: 2 }, () => {
  for (const [library, servers] of [
    ['redlock', 1],
    ['redlock', 3],
    ['redis-semaphore', 1],
    ['redis-semaphore', 3],
    ['redis-py', 1],
  ] as const) {
    if (IS_SAMPLE && library !== 'redlock') continue
    test(`from ${library} on ${servers} and back has no overlap`, async (t) => {
      const { start, count } = await fleet(t, servers, '&plain-key=mutex:{key}')
      const [old1, old2, new1] = [library, library, 'holdfast'].map(start)
      await eachTakesTurns(old1, old2, new1)
      await killWhileHolding(old1)
      const new2 = start('holdfast')
      await eachTakesTurns(old2, new1, new2)
      await stop(old2)
      await eachTakesTurns(new1, new2)
      const old3 = start(library)
      await eachTakesTurns(old3, new1, new2)
      await killWhileHolding(new1)
      await eachTakesTurns(old3, new2)
      await stop(new2)
      await eachTakesTurns(old3)
      await stop(old3)
      t.diagnostic(JSON.stringify(count()))
      assert.equal(count().overlaps, 0)
    })

    test(`from ${library} on ${servers} overlaps without plain-key`, async (t) => {
      const { start, count } = await fleet(t, servers, '')
      await eachTakesTurns(start(library), start('holdfast'))
      await until('two sections overlap', async () => count().overlaps > 0)
    })
  }
})
