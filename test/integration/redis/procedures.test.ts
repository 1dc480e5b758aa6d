/** Follows the manual's procedures on servers that hold an application's data. The commands come from the pages. */
import assert from 'node:assert/strict'
import { appendFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { freePort } from '../../../lab/torture/servers/ports.js'
import {
  launch,
  remove,
  runTool,
  Server,
  temporaryDirectory,
  waitUntilReady,
} from '../../../lab/torture/servers/process.js'
import { findRedis } from '../../../lab/torture/servers/redis.js'
import { MASTER, type SentinelSet, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { type Reply, rawConnection, sendOnce } from '../../../lab/torture/servers/resp.js'
import { connect } from '../../../src/connect/index.js'
import { edited, example, section } from '../../support/repository/manual.js'
import { until } from '../../support/waiting/until.js'

/** The time that an operator takes between two commands. */
const SLOW_MS = 10_000
const PATIENCE_MS = 90_000

interface Target {
  send(...args: (string | number)[]): Promise<Reply>
}

const numberedSteps = (text: string): string[] => text.match(/^\d\. .*(?:\n+ {3}.*)*/gm) ?? []
const codeSpans = (text: string): string[] => [...text.matchAll(/`([^`\n]+)`/g)].map(([, code = '']) => code)
const run = (server: Target, command: string) => server.send(...command.trim().split(' '))

/** Whether the reply to an INFO command has each of these lines. */
async function shows(server: Target, command: string, ...lines: string[]): Promise<boolean> {
  const shown = `${await run(server, command)}`.split('\r\n')
  return lines.every((line) => shown.includes(line))
}

const untilShown = (server: Target, command: string, ...lines: string[]) =>
  until(`${command} shows ${lines}`, () => shows(server, command, ...lines), PATIENCE_MS)

/** A server that is started from a configuration file, and takes Redis's default snapshots. */
class ConfiguredServer extends Server {
  readonly directory = temporaryDirectory('redis')
  readonly file = join(this.directory, 'redis.conf')
  readonly port: number

  constructor(port: number) {
    super()
    this.port = port
  }

  send(...args: (string | number)[]): Promise<Reply> {
    return sendOnce(rawConnection({ port: this.port }), args)
  }

  configure(...lines: string[]): void {
    appendFileSync(this.file, `${lines.join('\n')}\n`)
  }

  async start(): Promise<void> {
    this.launched = await launch(findRedis(), [this.file])
    await waitUntilReady('redis-server', this.launched, () => this.send('PING'))
  }

  async restart(how: 'stop' | 'kill'): Promise<void> {
    await this[how]()
    await this.start()
  }
}

async function addKeys(server: Target, name: string): Promise<void> {
  await server.send('MSET', ...Array.from({ length: 1_000 }, (_, i) => [`${name}:${i}`, i]).flat())
}

const countKeys = async (server: Target) => ((await server.send('KEYS', 'order*')) as Reply[]).length
const untilReplicated = (replica: Target, keys: number) =>
  until(`the replica has ${keys} keys`, async () => (await countKeys(replica)) === keys, PATIENCE_MS)

/** Starts a master and a replica with 1,000 keys. */
async function serversWithData(t: TestContext, { hasAclFile = false } = {}) {
  const start = async (...lines: string[]) => {
    const server = new ConfiguredServer(await freePort())
    t.after(() => server.kill().then(() => remove(server.directory)))
    server.configure(`port ${server.port}`, 'bind 127.0.0.1', `dir "${server.directory}"`)
    server.configure('repl-diskless-sync-delay 0', ...lines)
    if (hasAclFile) {
      const file = join(server.directory, 'users.acl')
      writeFileSync(file, '')
      server.configure(`aclfile "${file}"`)
    }
    await server.start()
    return server
  }
  const master = await start()
  await addKeys(master, 'order')
  const replica = await start(`replicaof 127.0.0.1 ${master.port}`)
  await untilReplicated(replica, 1_000)
  // SAVE fails until the master has noticed the end of the replica's snapshot.
  await untilShown(master, 'INFO persistence', 'rdb_bgsave_in_progress:0')
  return { master, replica }
}

async function failOver(master: ConfiguredServer, replica: ConfiguredServer): Promise<void> {
  await master.kill()
  await run(replica, 'REPLICAOF NO ONE')
  replica.configure('replicaof no one')
}

/** `event` happens once, before the operator looks at INFO. */
async function makeDurable(server: ConfiguredServer, gapMs: number, event?: () => Promise<unknown>): Promise<void> {
  const settings = example('stores/redis', 'Restart grace period', 'text').trim().split('\n')
  const steps = numberedSteps(section('stores/redis', 'Restart grace period'))
  // A reader who is given settings without steps puts them in the file.
  for (const step of steps.length > 0 ? steps : ['`redis.conf`']) {
    const [first = '', ...rest] = codeSpans(step)
    if (first === 'CONFIG SET')
      for (const setting of settings) await sleep(gapMs).then(() => run(server, `${first} ${setting}`))
    else if (first.startsWith('INFO')) {
      await sleep(gapMs).then(event)
      const [, alarm] = /If it\s+shows\s+`(.*?)`[^.]*\.?[^.]*start\s+over/i.exec(step) ?? []
      if (alarm && (await shows(server, first, alarm))) return makeDurable(server, gapMs)
      await untilShown(server, first, ...rest.filter((line) => line !== alarm))
    } else if (first === 'redis.conf') await sleep(gapMs).then(() => server.configure(...settings))
    else assert.fail(`a step that this test cannot follow: ${first}`)
  }
}

describe('making a server durable', { concurrency: true }, () => {
  for (const [title, gapMs, saveDelayUs] of [
    ['a slow operator', SLOW_MS, 0],
    ['a quick operator and a slow disk', 0, 4_000],
  ] as const)
    test(`keeps the data through a crash and a failover, with ${title}`, async (t) => {
      const { master, replica } = await serversWithData(t)
      await Promise.all(
        [master, replica].map(async (server) => {
          await server.send('SAVE')
          await server.send('CONFIG', 'SET', 'rdb-key-save-delay', saveDelayUs)
          await makeDurable(server, gapMs)
        }),
      )
      await addKeys(master, 'order-before-crash')
      await master.restart('kill')
      assert.equal(await countKeys(master), 2_000)

      await run(replica, 'CONFIG SET rdb-key-save-delay 0')
      await addKeys(master, 'order-before-failover')
      await untilReplicated(replica, 3_000)
      // A replica writes its file anew after a full synchronization.
      await untilShown(replica, 'INFO persistence', 'aof_rewrite_in_progress:0', 'aof_rewrite_scheduled:0')
      await failOver(master, replica)
      await replica.restart('kill')
      assert.equal(await countKeys(replica), 3_000)
    })

  test('keeps the data if the server crashes while it writes its first file', async (t) => {
    const { master, replica } = await serversWithData(t)
    await master.send('SAVE')
    await run(master, 'CONFIG SET rdb-key-save-delay 6000')
    await makeDurable(master, 0, () => master.restart('kill'))
    await master.restart('stop')
    assert.equal(await countKeys(master), 1_000)
    await addKeys(master, 'order-after-restart')
    await untilReplicated(replica, 2_000)
  })

  test('keeps the newer data after a start without the settings, and ends the grace periods', async (t) => {
    const { master, replica } = await serversWithData(t)
    await Promise.all([master, replica].map((server) => makeDurable(server, 0)))
    master.configure('appendonly no')
    await master.restart('stop')
    await addKeys(master, 'order-not-in-the-file')
    await makeDurable(master, SLOW_MS)
    await master.restart('stop')
    assert.equal(await countKeys(master), 2_000)
    await untilReplicated(replica, 2_000)

    const url = `redis://127.0.0.1:${master.port}`
    const first = await connect(`${url}?trust-restart=yes`, { onWarning() {} })
    await first.run('report', () => {}).finally(() => first.close())
    await master.restart('kill')
    const warnings: string[] = []
    const leases = await connect(url, { onWarning: ({ code }) => void warnings.push(code) })
    await leases.run('report', () => {}).finally(() => leases.close())
    assert.ok(!warnings.includes('HOLDFAST_RESTART_GRACE'))
  })
})

describe("creating the store's user", { concurrency: true }, () => {
  for (const hasAclFile of [false, true])
    test(`lasts through a restart and a failover, ${hasAclFile ? 'with' : 'without'} an ACL file`, async (t) => {
      const { master, replica } = await serversWithData(t, { hasAclFile })
      const text = section('stores/redis', 'Permissions')
      const save = codeSpans(text).filter((code) => code.startsWith(hasAclFile ? 'ACL ' : 'CONFIG '))
      for (const command of [example('stores/redis', 'Permissions', 'text'), ...save]) {
        for (const server of /every server/.test(text) ? [master, replica] : [master]) await run(server, command)
        await sleep(SLOW_MS)
      }
      const assertUsable = async (server: ConfiguredServer) => {
        const url = `redis://leases:password@127.0.0.1:${server.port}?trust-restart=yes`
        const leases = await connect(url, { onWarning() {} })
        assert.equal(await leases.run('report', () => 'done').finally(() => leases.close()), 'done')
        assert.equal(await countKeys(server), 1_000)
      }
      await master.restart('stop')
      await assertUsable(master)
      await untilShown(replica, 'INFO replication', 'master_link_status:up')
      await failOver(master, replica)
      await replica.restart('stop')
      await assertUsable(replica)
    })
})

const FAILOVER = ['stores/redis-sentinel-cluster', 'A planned failover'] as const

function startFailover(set: SentinelSet, masterPort: number, name = MASTER) {
  const script = example(...FAILOVER, 'sh').replaceAll('MASTER -p 6379', `127.0.0.1 -p ${masterPort}`)
  const addressed = edited(script, /SENTINEL -p 26379/, `127.0.0.1 -p ${set.sentinels[0]?.port}`)
  return runTool('sh', ['-c', edited(addressed, /mymaster/, name)])
}

async function plannedFailover(set: SentinelSet, gapMs: number): Promise<void> {
  const old = await set.master()
  for (const step of numberedSteps(section(...FAILOVER))) {
    const [command = '', ...lines] = codeSpans(step)
    if (step.includes('```sh')) await startFailover(set, old.port)
    else if (command.startsWith('INFO')) await untilShown(old, command, ...lines)
    else if (command.startsWith('SENTINEL')) {
      const address = async () => (await run(set.sentinels[0], edited(command, /mymaster/, MASTER))) as string[]
      await until(
        'the sentinel names the new master',
        async () => Number((await address())[1]) !== old.port,
        PATIENCE_MS,
      )
      await sleep(gapMs)
      await run(old, edited(lines[0] ?? '', /NEW_HOST NEW_PORT/, (await address()).join(' ')))
    } else
      await run(old, command).catch((error) => {
        // The sentinels' commands that have waited for the end of the pause close all connections.
        if (command !== 'CLIENT UNPAUSE' || !/Connection is closed|ECONNRESET/.test(error.message)) throw error
      })
    await sleep(gapMs)
  }
  await untilShown(old, 'INFO replication', 'role:slave', 'master_link_status:up')
}

/** Repeats `step` until the returned function is called, or the test ends. */
function repeat(t: TestContext, step: () => Promise<unknown>): () => Promise<void> {
  let isStopped = false
  const loop = (async () => {
    while (!isStopped) await Promise.allSettled([step(), sleep(20)])
  })()
  t.after(() => {
    isStopped = true
  })
  return () => {
    isStopped = true
    return loop
  }
}

describe('a planned Sentinel failover', () => {
  test('ends the pause if the sentinel refuses, but not while a failover is running', async (t) => {
    const set = await sentinelSet({ downAfterMs: 30_000 })
    t.after(() => set.end())
    const old = await set.master()
    const write = (patienceMs: number) =>
      Promise.race([run(old, 'SET order 1').catch(() => 'failed'), sleep(patienceMs, 'waits', { ref: false })])
    await startFailover(set, old.port, 'mistyped')
    assert.equal(await write(20_000), 'OK')

    // Frozen replicas keep the first failover from finishing. The sentinel must go on trusting their last replies.
    await run(set.sentinels[0], 'SENTINEL DEBUG info-period 10000 ping-period 10000')
    const replicas = set.servers.filter((server) => server !== old)
    for (const replica of replicas) replica.pause()
    await run(set.sentinels[0], `SENTINEL FAILOVER ${MASTER}`)
    await startFailover(set, old.port)
    assert.equal(await write(1_000), 'waits')
  })

  for (const [title, gapMs, downAfterMs, replicas] of [
    ['a quick operator', 0, 30_000, 2],
    ['a quick operator and one replica', 0, 30_000, 1],
    ['a slow operator', SLOW_MS, 30_000, 2],
    ['sentinels that take the paused master for failed', SLOW_MS, 5_000, 2],
  ] as const)
    test(`loses no write and repeats no slot, with ${title}`, async (t) => {
      const set = await sentinelSet({ downAfterMs, replicas })
      t.after(() => set.end())
      // Redis's defaults leave the old master in its role for longer than the helper's settings do.
      for (const sentinel of set.sentinels) {
        await run(sentinel, 'SENTINEL DEBUG info-period 10000 publish-period 2000 ask-period 1000')
        await run(sentinel, `SENTINEL SET ${MASTER} parallel-syncs 1 failover-timeout 180000`)
      }
      const old = await set.master()

      const application = new Redis({ name: MASTER, sentinels: [...set.addresses] }).on('error', () => {})
      t.after(() => application.disconnect())
      const acknowledged: string[] = []
      let orders = 0
      const stops = [
        repeat(t, async () => {
          const order = `${orders++}`
          await application.sadd('orders', order)
          acknowledged.push(order)
        }),
      ]

      const runs: string[] = []
      const hosts = set.addresses.map(({ host, port }) => `${host}:${port}`)
      for (let n = 0; n < 4; n++) {
        const url = `redis+sentinel://${hosts}/${MASTER}?wait-replicas=${replicas - 1}&trust-restart=yes`
        const leases = await connect(url, { onWarning() {} })
        t.after(() => leases.close().catch(() => {}))
        stops.push(
          repeat(t, () => {
            const slot = `${Math.floor(Date.now() / 100)}`
            return leases.once('job', { slot, retry: false }, () => void runs.push(slot))
          }),
        )
      }
      const untilWorking = () => {
        const [writes, slots] = [acknowledged.length + 20, runs.length + 20]
        return until('work goes on', async () => acknowledged.length > writes && runs.length > slots, PATIENCE_MS)
      }
      const assertNothingLost = async () => {
        const expected = [...acknowledged]
        const stored = new Set((await run(await set.master(), 'SMEMBERS orders')) as string[])
        const lost = expected.filter((order) => !stored.has(order))
        const repeated = runs.filter((slot, i) => runs.indexOf(slot) !== i)
        assert.deepEqual({ lost, repeated }, { lost: [], repeated: [] })
      }

      await untilWorking()
      await plannedFailover(set, gapMs)
      await untilWorking()
      await Promise.all(stops.map((stop) => stop()))
      const next = await set.master()
      assert.notEqual(next, old)
      await assertNothingLost()

      // The deployment can still restart a server, and fail over by itself.
      await old.stop()
      await old.start({ args: [...set.masterArgs, '--replicaof', '127.0.0.1', `${next.port}`] })
      await untilShown(old, 'INFO replication', 'master_link_status:up')
      await next.kill()
      await until('the master is replaced', async () => (await set.master()) !== next, 5 * PATIENCE_MS)
      await assertNothingLost()
    })
})
