/** Runs three replicas of `examples/production` from the tarball, under OpenTelemetry, through deploys and faults. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { createServer } from 'node:http'
import { connect } from 'node:net'
import { dirname, join } from 'node:path'
import { json, text } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { cliFixture, eventually } from '../support/cli/fixture.js'
import { unpack } from '../support/frameworks/project.js'
import { readSpans, tracedEnv } from '../support/frameworks/spans.js'
import { consumerTool, pack, ROOT } from '../support/host/packaging.js'
import { TESTS_A_DEADLINE } from '../support/host/stalls.js'
import { relay } from '../support/network/relay.js'
import { codeBlocks } from '../support/repository/markdown.js'
import { postgresServer } from '../support/servers/postgres.js'

const PERIOD_MS = 2_000
const PATIENCE_MS = 90_000

const cli = cliFixture()
const cwd = join(cli.directory, 'orders')
const spansFile = join(cli.directory, 'spans.jsonl')
const [{ tarball }, postgres] = await Promise.all([pack(cli.directory), postgresServer()])
after(() => postgres.end())
await unpack(tarball, cwd)
cpSync(join(cwd, 'node_modules/holdfast/examples/production'), cwd, { recursive: true })
for (const name of Object.keys(JSON.parse(readFileSync(join(cwd, 'package.json'), 'utf8')).dependencies)) {
  const link = join(cwd, 'node_modules', name)
  mkdirSync(dirname(link), { recursive: true })
  symlinkSync(name === 'pino' ? consumerTool(name) : join(ROOT, 'node_modules', name), link)
}

const alerts = []
const receiver = createServer(async (request, response) => {
  alerts.push(await json(request))
  response.end()
}).listen(0, '127.0.0.1')
await once(receiver, 'listening')
after(() => receiver.close())

/** Gives one replica a round trip of 60 ms. */
const distant = await relay(postgres.port, (chunk, client) => setTimeout(() => client.write(chunk), 60))
after(() => distant.close())

async function startReplica(port = postgres.port) {
  const env = {
    DATABASE_URL: `postgres://postgres@127.0.0.1:${port}/postgres`,
    ADMIN_PASSWORD: 'sesame',
    ALERT_URL: `http://127.0.0.1:${receiver.address().port}/`,
    REPORT_CRON: '*/2 * * * * *',
    PORT: '0',
    ...tracedEnv(spansFile),
  }
  const replica = cli.spawn(process.execPath, ['server.js'], { cwd, env })
  const [, listening] = await replica.waitForOutput(/"port":(\d+),"msg":"listening"/)
  return { ...replica, url: `http://127.0.0.1:${listening}` }
}

async function terminate(replica, signal = 'SIGTERM') {
  replica.process.kill(signal)
  const { code, stdout, stderr } = await replica.ended
  assert.equal(code, 0, stdout + stderr)
  assert.match(stdout, /"msg":"stopped"\}\n$/)
  assert.equal(stderr, '')
}

const post = ({ url }, path) => fetch(url + path, { method: 'POST' })

async function until(statement) {
  for (const deadline = Date.now() + PATIENCE_MS; (await postgres.sql(statement)).length === 0; await sleep(20))
    assert.ok(Date.now() < deadline, statement)
}

/** Keeps a confirmation in flight until the replica has stopped listening. */
async function terminateDuringRequest(replica, signal) {
  const { id } = await (await post(replica, '/orders')).json()
  const lock = await postgres.leaveUncommitted(`SELECT FROM orders WHERE id = '${id}' FOR UPDATE`)
  const confirmation = post(replica, `/orders/${id}/confirm`).then((response) => response.json(), String)
  await until("SELECT FROM pg_stat_activity WHERE wait_event = 'transactionid' AND query ILIKE 'UPDATE%orders%'")
  const terminated = terminate(replica, signal)
  while (await fetch(`${replica.url}/healthz`).then(Boolean, () => false)) await sleep(20)
  await lock.rollBack()
  assert.deepEqual((await Promise.all([confirmation, terminated]))[0], { result: 'confirmed' })
}

/** Sends each order's confirmation to every replica at once, and repeats it until one says that it is done. */
function startCustomers(replicas, signal) {
  /** For each order, the replicas that claim to have confirmed it. */
  const claims = new Map()
  const confirmedBy = new Set()
  const statuses = new Set()
  let isRunning = true
  async function call(replica, path) {
    const response = await post(replica, path).catch(() => null)
    if (response) statuses.add(response.status)
    return (await response?.json().catch(() => null)) ?? {}
  }
  async function confirm(replica, id) {
    const { result } = await call(replica, `/orders/${id}/confirm`)
    if (result === 'confirmed') {
      claims.get(id).push(replica.pid)
      confirmedBy.add(replica)
    }
    return /confirmed/.test(result)
  }
  async function customer(index) {
    while (isRunning && !signal.aborted) {
      const own = replicas[index % replicas.length]
      const { id } = await call(own, '/orders')
      if (id) claims.set(id, [])
      // Most customers give their replica a head start, or the distant one would never win.
      const send = (replica) => sleep(replica === own ? 0 : index * 60).then(() => confirm(replica, id))
      while (id && !(await Promise.all(replicas.map(send))).includes(true) && !signal.aborted) await sleep(100)
      await sleep(100)
    }
  }
  const ended = Promise.all([0, 1, 2, 3, 4, 5].map(customer))
  return {
    statuses,
    claims,
    async servedByAll() {
      confirmedBy.clear()
      const isServed = () => replicas.every((replica) => confirmedBy.has(replica))
      await eventually('every replica has confirmed an order', isServed, PATIENCE_MS)
    },
    stop() {
      isRunning = false
      return ended
    },
  }
}

test('three replicas serve orders and run their job through a deploy, a crash and a restart', async (t) => {
  const replicas = await Promise.all([startReplica(), startReplica(), startReplica(distant.port)])
  const everyReplica = [...replicas]
  const replace = async (index) => {
    replicas[index] = await startReplica(index === 2 ? distant.port : postgres.port)
    everyReplica.push(replicas[index])
  }
  const reported = () =>
    everyReplica.flatMap((replica) =>
      [...replica.stdout().matchAll(/"plannedAt":"([^"]+)","msg":"wrote/g)].map(([, time]) => Date.parse(time)),
    )
  const reportAfter = (time) => eventually('a report', () => reported().some((each) => each > time), PATIENCE_MS)
  await postgres.sql(`
    CREATE TABLE writes (id uuid);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO writes VALUES (NEW.id); RETURN NEW; END';
    CREATE TRIGGER note AFTER UPDATE OF confirmed_at ON orders FOR EACH ROW EXECUTE FUNCTION note()`)
  const customers = startCustomers(replicas, t.signal)
  await Promise.all([customers.servedByAll(), reportAfter(0)])

  for (const [index, old] of [...replicas].entries()) {
    await replace(index)
    // The old replica still gets requests while it shuts down, as behind a load balancer.
    replicas.push(old)
    await terminateDuringRequest(old, index === 0 ? 'SIGINT' : 'SIGTERM')
    replicas.pop()
  }
  await customers.servedByAll()
  assert.deepEqual(
    [...customers.statuses].filter((status) => ![200, 201, 409].includes(status)),
    [],
    everyReplica.flatMap((replica) => replica.stdout().match(/^\{"level":50.*/gm) ?? []).join('\n'),
  )

  replicas[0].process.kill('SIGKILL')
  await replace(0)
  await Promise.all([customers.servedByAll(), reportAfter(Date.now())])

  await postgres.stopNow()
  await sleep(2.5 * PERIOD_MS)
  await postgres.start()
  const restartedAt = Date.now()
  await Promise.all([customers.servedByAll(), reportAfter(restartedAt)])
  await customers.stop()

  const [first, last] = [Math.min(...reported()), Math.max(...reported())]
  const planned = Array.from({ length: (last - first) / PERIOD_MS + 1 }, (_, index) => first + index * PERIOD_MS)
  const written = (await postgres.sql('SELECT extract(epoch FROM planned_at) * 1000 FROM reports')).map(Number)
  const isAlerted = (time) =>
    alerts.some(({ plannedAt, count = 1 }) => {
      const latest = Date.parse(plannedAt)
      return time <= latest && time > latest - count * PERIOD_MS
    })
  const unexplained = () => planned.filter((time) => !written.includes(time) && !isAlerted(time))
  await eventually('every time has run or is reported', () => unexplained().length === 0, PATIENCE_MS).catch(() =>
    assert.fail(
      `no run and no alert for ${unexplained().map((time) => new Date(time).toISOString())}: ${JSON.stringify(alerts)}`,
    ),
  )
  assert.ok(
    planned.some((time) => !written.includes(time)),
    'the outage must cost a planned time',
  )
  // Only a retry may repeat a time, after a fault that came between the write and its record.
  const attempts = everyReplica.flatMap(
    (replica) => replica.stdout().match(/"attempt":.*"msg":"(?:wrote|found)/g) ?? [],
  )
  assert.deepEqual(attempts, [...new Set(attempts)])

  // The table has no unique index, so only the marker keeps a repeated run from adding a row.
  const repeated = new Date(first).toISOString()
  const store = `postgres://postgres@127.0.0.1:${postgres.port}/postgres`
  const rerun = await cli.run([
    'trigger',
    '--store',
    store,
    '--force',
    '--planned-at',
    repeated,
    '--wait',
    '90s',
    'report',
  ])
  assert.equal(rerun.code, 0, rerun.stderr)
  const hasSkipped = (replica) =>
    replica.stdout().includes(`"plannedAt":"${repeated}","msg":"found the report written"`)
  await eventually('the rerun has skipped its work', () => replicas.some(hasSkipped), PATIENCE_MS)
  assert.deepEqual(await postgres.sql('SELECT planned_at FROM reports GROUP BY 1 HAVING count(*) > 1'), [])

  assert.deepEqual(await postgres.sql('SELECT id FROM writes GROUP BY id HAVING count(*) > 1'), [])
  assert.deepEqual(await postgres.sql('SELECT count(*) FROM writes'), [String(customers.claims.size + 3)])
  assert.deepEqual(
    [...customers.claims.values()].filter(({ length }) => length > 1),
    [],
  )
  assert.deepEqual(
    [...customers.statuses].filter((status) => ![200, 201, 409, 500, 503].includes(status)),
    [],
  )

  const get = (path, password) =>
    fetch(`${replicas[0].url}/admin/${path}`, {
      headers: password && { authorization: `Basic ${btoa(`admin:${password}`)}` },
    })
  for (const path of ['jobs', 'metrics'])
    for (const password of [undefined, 'wrong']) assert.equal((await get(path, password)).status, 401)
  assert.match(await (await get('jobs', 'sesame')).text(), /Orders[\s\S]*report/)
  assert.match(await (await get('metrics', 'sesame')).text(), /^holdfast_lease_acquired_total [1-9]/m)

  await Promise.all(replicas.map((replica) => terminate(replica)))
  const statements = readSpans(spansFile).filter(({ statement }) => statement)
  // The guard's statements belong to the job's transaction. Those of the store must not appear.
  const OF_TRANSACTION = /^(?:begin|commit|rollback)$|idle_in_transaction_session_timeout/
  const isGuard = ({ statement, path }) =>
    path.join() === 'holdfast.hold' &&
    (/holdfast_fences|SAVEPOINT holdfast|^ROLLBACK|'anon'/.test(statement) || OF_TRANSACTION.test(statement))
  assert.deepEqual(
    statements.filter((span) => !/\b(?:orders|reports)\b/.test(span.statement) && !isGuard(span)),
    [],
  )
  const pathsOf = (pattern) => [
    ...new Set(statements.filter(({ statement }) => pattern.test(statement)).map(({ path }) => path.join())),
  ]
  assert.deepEqual(pathsOf(/^UPDATE/i), ['POST,holdfast.hold'])
  assert.deepEqual(pathsOf(/^insert into "reports"/), ['holdfast.hold'])
})

test('a request that is still arriving seconds into the shutdown gets its lease', async () => {
  const replica = await startReplica()
  const { id } = await (await post(replica, '/orders')).json()
  const socket = connect(Number(new URL(replica.url).port), '127.0.0.1')
  await new Promise((resolve) => socket.write(`POST /orders/${id}/confirm HTTP/1.1\r\nHost: shop\r\n`, resolve))
  // Once this has been answered, the replica has read the start of the request, so the connection is not idle.
  await post(replica, '/orders')
  const terminated = terminate(replica)
  await sleep(2_500)
  socket.write('\r\n')
  assert.match(await text(socket), /^HTTP\/1.1 200 .*"result":"confirmed"/s)
  await terminated
})

test('a replica exits within 30 s although its job hangs and PostgreSQL falls silent', TESTS_A_DEADLINE, async (t) => {
  let isSilent = false
  const link = await relay(postgres.port, (chunk, client) => isSilent || client.write(chunk))
  const replica = await startReplica(link.port)
  const lock = await postgres.leaveUncommitted('LOCK reports')
  t.after(() => [link.close(), lock.rollBack()])
  await until("SELECT FROM pg_stat_activity WHERE wait_event = 'relation' AND query ILIKE 'INSERT INTO _reports%'")
  const startedAt = performance.now()
  const terminated = terminate(replica)
  await sleep(14_500)
  isSilent = true
  await terminated
  assert.ok(performance.now() - startedAt < 30_000)
})

test('the walkthrough quotes the code that the example has', () => {
  const read = (name) => readFileSync(join(cwd, name), 'utf8')
  const source = ['services.js', 'server.js', 'report.js', 'orders.js'].map(read)
  const quotes = codeBlocks('', read('node_modules/holdfast/docs/guides/production.md'))
    .filter(({ language, code }) => language === 'js' && !code.includes('Sentry'))
    .map(({ code }) => code)
  assert.match(quotes.join(''), /connect\(.*leases\.check\(\).*guard\.once\(.*leases\.run\(.*function shutDown/s)
  assert.deepEqual(
    quotes.filter((code) => !source.some((file) => file.includes(code))),
    [],
  )
})
