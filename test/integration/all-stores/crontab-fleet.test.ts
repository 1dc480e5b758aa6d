/** Three processes run one crontab of 100 lines, 60 ms from the store, through a kill, a reload and a restart. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { alive, CliFixture, eventually, isolatedTest } from '../../support/cli/fixture.js'
import { crontabDueNow, WAITING } from '../../support/cli/jobs.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'

const JOBS = Array.from({ length: 100 }, (_, index) => index)
const PERIOD_MS = 60_000
const STORES = {
  Redis: [establishedRedis, (port) => `redis://127.0.0.1:${port}`],
  'a PostgreSQL table': [establishedPostgres, (port) => `postgres://postgres@127.0.0.1:${port}/postgres?locks=table`],
} as const
const HOOK = 'echo "$HOLDFAST_KEY $HOLDFAST_PLANNED_AT $HOLDFAST_OUTCOME ${HOLDFAST_MISSED_COUNT-1}" >> alerts'

/** The second version changes every command, and half of the zones, which moves no time. */
const crontab = (version: number) =>
  JOBS.map((job) => {
    const zone = version === 2 && job === 50 ? 'CRON_TZ=Europe/Berlin\n' : ''
    const work = `echo "$HOLDFAST_KEY $HOLDFAST_PLANNED_AT ${version} $PPID" >> starts; sleep ${job % 10 ? 0 : 6}`
    return `${zone}# name: job-${job}\n${job % 60} * * * * * ${work}\n`
  }).join('')

for (const [name, [startServer, urlOf]] of Object.entries(STORES))
  test(`on ${name}, each planned time starts once or is reported`, { timeout: 400_000 }, async (t) => {
    const cli = new CliFixture()
    const server = await startServer()
    const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
    const leases = await connect(urlOf(server.port), { onWarning() {} })
    t.after(async () => {
      cli.end()
      await leases.close()
      await proxy.close()
      await server.end()
    })
    const write = (file: string, text: string) => writeFileSync(join(cli.directory, file), text)
    const read = (file: string) =>
      readFileSync(join(cli.directory, file), 'utf8')
        .split('\n')
        .filter(Boolean)
        .map((line) => line.split(' '))
    const start = async () => {
      const flags = ['--file=tab', '--drain=1m', '--ttl=20s', '--catch-up=30s', '--on-failure', HOOK]
      const replica = cli.start(['cron', ...flags], { env: { HOLDFAST_STORE: urlOf(proxy.port) } })
      await replica.waitForOutput(/scheduled "job-99"/)
      return replica
    }
    const stop = async (replica) => {
      replica.process.kill('SIGTERM')
      assert.equal(await replica.exited, 0, replica.stderr().slice(-2_000))
    }
    for (const file of ['starts', 'alerts']) write(file, '')
    write('tab', crontab(1))
    const fleet = await Promise.all([start(), start(), start()])
    const from = Date.now()

    // A key that is held throughout cannot start.
    const held = await leases.acquire('job-1', { ttlMs: 30_000 })
    const heldAt = Date.now()
    await delay(10_000)
    const seen = read('starts').length
    const longRun = () =>
      read('starts')
        .slice(seen)
        .find(([key]) => key.endsWith('0'))
    await eventually('a long job starts', () => !!longRun(), 60_000, 100)
    const [killedKey, killedAt, , pid] = longRun()
    const victim = fleet.findIndex((replica) => replica.pid === Number(pid))
    fleet[victim].process.kill('SIGKILL')
    await delay(10_000)
    fleet[victim] = await start()

    write('tab', crontab(2))
    for (const replica of fleet) replica.process.kill('SIGHUP')
    for (const replica of fleet) await replica.waitForOutput(/reloaded tab: 0 added, 100 changed, 0 removed/)
    const reloadedAt = Date.now()
    await delay(10_000)
    for (const index of fleet.keys()) {
      await stop(fleet[index])
      fleet[index] = await start()
    }
    await delay(Math.max(10_000, heldAt + PERIOD_MS + 31_000 - Date.now()))
    const until = Date.now()
    await held.release()

    const id = (key: string, time: string | number) => `${key} ${new Date(time).toISOString()}`
    const planned = JOBS.flatMap((job) => {
      const first = from - (from % PERIOD_MS) + (job % 60) * 1_000
      const times = Array.from({ length: Math.ceil((until - from) / PERIOD_MS) + 1 }, (_, n) => first + n * PERIOD_MS)
      return times.filter((time) => time > from && time <= until).map((time) => id(`job-${job}`, time))
    })
    const started = () => read('starts').map(([key, time]) => id(key, time))
    const reported = () =>
      read('alerts').flatMap(([key, time, , count]) =>
        Array.from({ length: Number(count) }, (_, n) => id(key, Date.parse(time) - n * PERIOD_MS)),
      )
    const open = () => {
      const known = new Set([...started(), ...reported()])
      return planned.filter((each) => !known.has(each))
    }
    await eventually('every time is accounted for', () => open().length === 0, 90_000, 500).catch(() => {})
    assert.deepEqual(open(), [], 'neither started nor reported')
    await Promise.all(fleet.map(stop))

    const starts = started()
    assert.deepEqual(
      starts.filter((each, index) => starts.indexOf(each) !== index),
      [],
      'started twice',
    )
    const alerts = read('alerts').map((words) => words.slice(0, 3).join(' '))
    assert.ok(alerts.includes(`${killedKey} ${killedAt} unknown`), `the killed run is reported: ${alerts}`)
    assert.ok(
      alerts.some((each) => /^job-1 .* missed$/.test(each)),
      `the held job is reported: ${alerts}`,
    )
    assert.deepEqual(
      alerts.filter((each) => each.endsWith('failed')),
      [],
      'the restart stopped no run',
    )
    const stale = read('starts').filter(([, time, version]) => version === '1' && Date.parse(time) > reloadedAt)
    assert.deepEqual(stale, [], 'the old command ran after the reload')
    const unstarted = planned.filter((each) => !starts.includes(each))
    t.diagnostic(`${planned.length} times, ${unstarted.length} not started, alerts: ${alerts.join(', ')}`)
    assert.ok(unstarted.length < planned.length / 10, `the work gets done, except ${unstarted}`)
  })

isolatedTest("jobs that share a session lock's connection end separately, and die with it", async (cli) => {
  const server = await establishedPostgres()
  try {
    const env = { HOLDFAST_STORE: server.url() }
    await crontabDueNow(cli, { a: WAITING, b: WAITING, c: WAITING }, '', env)
    const replica = cli.start(['cron', '--file=tab', '--ttl=20s'], { env })
    const pids = {}
    for (const key of 'abc') pids[key] = Number((await replica.waitForOutput(new RegExp(`up ${key} (\\d+)`)))[1])
    writeFileSync(join(cli.directory, 'go-a'), '')
    await replica.waitForOutput(/the run of "a" .* succeeded/)
    await using leases = await connect(server.url(), { onWarning() {} })
    assert.equal(await leases.tryAcquire('b'), null)
    assert.deepEqual(Object.values(pids).map(alive), [false, true, true])
    replica.process.kill('SIGKILL')
    await Promise.all(['b', 'c'].map((key) => leases.run(key, { waitMs: 60_000 }, () => assert.ok(!alive(pids[key])))))
  } finally {
    await server.end()
  }
})
