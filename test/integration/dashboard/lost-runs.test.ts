/** What the history, the alerts, the CLI and the page say about runs whose records a real server has lost. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createConnection, createServer } from 'node:net'
import { pipeline } from 'node:stream'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { view } from '../../support/dashboard/verdict.js'
import { establishedRedis, redisServer } from '../../support/servers/redis.js'
import { postgresPair } from '../../support/servers/table-pairs.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const WAIT_MS = 90_000

interface Deployment {
  readonly url: string
  /** Whatever is written after this will be lost. */
  cutOff(): Promise<unknown>
  lose(): Promise<unknown>
}

/**
 * Runs two jobs after the cut. The replica of `gone` stops before the loss, and that of `kept` survives it. The clients
 * join `stack`, so that they can release a running job's key before the test's hooks end the server.
 */
async function stage(stack: AsyncDisposableStack, { url, cutOff, lose }: Deployment) {
  const open = async () => stack.use(await connect(url, { ttlMs: 5_000, onWarning() {} }))
  const alerts = { gone: [], kept: [] }
  const starts = { gone: [], kept: [] }
  const [first, survivor, reader] = [await open(), await open(), await open()]
  const start = (leases, key: string) => {
    const onAlert = (alert) => void alerts[key].push(alert)
    const options = { cron: '*/5 * * * * *', timeZone: 'UTC', onError() {}, onAlert }
    schedule(leases, key, options, (_lease, { plannedAt }) => void starts[key].push(+plannedAt))
  }
  const runOf = async (key: string, time: number) =>
    (await reader.history(key))?.runs.find(({ slot }) => Number(slot) === time)
  const nextSuccess = async (key: string) => {
    const after = Date.now()
    const find = async () => (await reader.history(key)).runs.find((run) => +run.slot > after && run.endedAt)
    await until(`${key} succeeds`, async () => !!(await find()), WAIT_MS)
    return Number((await find()).slot)
  }
  start(first, 'gone')
  start(survivor, 'kept')
  await Promise.all(['gone', 'kept'].map(nextSuccess))
  await cutOff()
  const [gone, kept] = await Promise.all(['gone', 'kept'].map(nextSuccess))
  await first.close()
  await until('the window has closed', async () => Date.now() > gone + 5_000)
  await lose()
  start(await open(), 'gone')
  await Promise.all(['gone', 'kept'].map(nextSuccess))
  const trigger = (key: string, time: number, ...flags: string[]) =>
    cli.run(['trigger', '--store', url, '--planned-at', new Date(time).toJSON(), ...flags, key])
  return { alerts, starts, gone, kept, runOf, trigger, shows: view(reader, { authorize: () => 'ada' }) }
}

async function assertMayHaveRun({ alerts, gone, trigger, shows }) {
  const { code, stderr } = await trigger('gone', gone)
  assert.equal(code, 1)
  assert.match(stderr, /the job may have run for .* --force/)
  await shows(/The job may have run for .* Confirm /, `job=gone&confirm=rerun&planned-at=${new Date(gone).toJSON()}`)
  // The summary begins with the cause if the store was still refusing the replica that recorded the miss.
  const isDoubted = ({ unconfirmed, summary }) => unconfirmed && /(?:^|; )may have run$/.test(summary)
  await until('it alerts', async () => alerts.gone.some(isDoubted), WAIT_MS).catch(({ message }) =>
    assert.fail(`${message}: ${JSON.stringify(alerts.gone)}`),
  )
}

async function assertMayLackWrites({ alerts, starts, kept, trigger, runOf }) {
  const { outcome, dataLossAt } = await runOf('kept', kept)
  assert.deepEqual([outcome, dataLossAt > kept], ['unknown', true])
  assert.match((await trigger('kept', kept)).stderr, /may have lost its writes.* --force/)
  // If the failover has lost later runs too, the one alert names the latest.
  const isOfLoss = ({ plannedAt, outcome, unconfirmed }) =>
    +plannedAt === kept || (+plannedAt > kept && outcome === 'unknown' && unconfirmed)
  const own = () => alerts.kept.filter(isOfLoss).map(({ summary }) => summary)
  await until('it alerts', async () => own().length > 0, WAIT_MS)
  assert.equal(starts.kept.filter((time) => time === kept).length, 1)
  assert.equal((await trigger('kept', kept, '--force', '--wait', '1m')).code, 0)
  assert.deepEqual(own(), ['a failover may have lost its writes'])
}

describe('lost runs', { concurrency: 4 }, () => {
  const restart = (server) => async () => {
    await server.kill()
    await server.start()
  }

  test('Redis returns from a snapshot', async (t) => {
    const server = await redisServer({ args: ['--save', ''] })
    t.after(() => server.end())
    const url = `${server.url()}?trust-restart=yes`
    await using stack = new AsyncDisposableStack()
    const staged = await stage(stack, { url, cutOff: () => server.send('SAVE'), lose: restart(server) })
    assert.equal((await staged.runOf('kept', staged.kept)).outcome, 'succeeded')
    await assertMayHaveRun(staged)
  })

  test('a durable Redis restarts, and puts nothing in doubt', async (t) => {
    const server = await establishedRedis()
    t.after(() => server.end())
    const missOneTime = () => sleep(5_000).then(restart(server))
    await using stack = new AsyncDisposableStack()
    const { shows } = await stage(stack, { url: server.url(), cutOff: async () => {}, lose: missOneTime })
    assert.doesNotMatch(await shows(/Missed/, 'job=gone'), /may have/)
    assert.doesNotMatch(await shows(/Succeeded/, 'job=kept'), /may have/)
  })

  test('Sentinel promotes a replica that lags', async (t) => {
    const set = await sentinelSet()
    t.after(() => set.end())
    const hosts = set.addresses.map(({ host, port }) => `${host}:${port}`).join()
    await using stack = new AsyncDisposableStack()
    const staged = await stage(stack, {
      url: `redis+sentinel://${hosts}/${MASTER}?max-ttl=5s`,
      cutOff: () => set.waitUntilSettled().then(() => set.stallReplication()),
      lose: async () => set.replaced(await set.killMaster()),
    })
    await Promise.all([assertMayHaveRun(staged), assertMayLackWrites(staged)])
  })

  test('PostgreSQL promotes a standby that lags', async (t) => {
    const { server, standby, cutOff, failOver } = await postgresPair(t)
    let { port } = server
    const front = createServer((client) => {
      const upstream = createConnection(port, '127.0.0.1')
      pipeline(client, upstream, client, () => {})
    }).listen(0, '127.0.0.1')
    t.after(() => void front.close())
    await once(front, 'listening')
    const url = Object.assign(new URL(server.url()), {
      port: front.address().port,
      pathname: 'shop',
      search: 'max-ttl=5s',
    })
    const lose = async () => {
      await failOver()
      port = standby.port
    }
    await using stack = new AsyncDisposableStack()
    const staged = await stage(stack, { url: url.href, cutOff, lose })
    await Promise.all([assertMayHaveRun(staged), assertMayLackWrites(staged)])
  })
})
