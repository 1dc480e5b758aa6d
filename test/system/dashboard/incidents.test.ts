/** Incidents on real servers, seen through the dashboard and the CLI, and the commands that both suggest. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { MAX_LISTED } from '../../../src/dashboard/snapshots.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { PLANNED, RARELY } from '../../support/dashboard/incidents.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const [redis, postgres] = await Promise.all([redisServer(), establishedPostgres()])
after(() => Promise.all([redis.end(), postgres.end()]))
const TABLE = `${postgres.url()}?locks=table`
const redisAt = (port: number) => `redis://127.0.0.1:${port}?trust-restart=yes`
const open = (url: string, namespace: string) => connect(url, { namespace, ttlMs: 30_000, onWarning() {} })

const decode = (markup: string) => markup.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(code))
const textOf = (page: string) => decode(page.replace(/<[^>]*>/g, ' ')).replace(/\s+/g, ' ')

/** Returns a function that loads a page until the store has answered. */
function reader(request: (path: string) => Promise<Response>) {
  return async (path: string) => {
    let response: Response
    await until(
      `${path} is served`,
      async () => {
        response = await request(path)
        return response.status === 200
      },
      60_000,
    )
    return response.text()
  }
}

const inApplication = (leases, options = {}) => {
  const handler = fetchDashboard(leases, { canRead: 'checked-by-server', refreshMs: 100, ...options })
  return reader((path) => handler(new Request(`http://localhost${path}`)))
}

async function standalone(t, args: string[], env = {}, interval = '100ms') {
  const running = cli.start(['dashboard', '--listen', '0', '--interval', interval, ...args], { env })
  t.after(() => running.process.kill() && running.exited)
  const [origin] = await running.waitForOutput(/http:\/\/127\.0\.0\.1:\d+(?=\/)/)
  return reader((path) => fetch(origin + path, { headers: { connection: 'close' } }))
}

async function failOnce(leases, key: string) {
  await until('it is registered', async () => !!(await leases.history(key)))
  assert.equal((await leases.triggerJob(key, { plannedAt: PLANNED, waitMs: 30_000 })).outcome, 'failed')
}

for (const kind of ['Redis', 'PostgreSQL'])
  test(`${kind}, 60 ms away: four presses on two replicas rerun a time once`, async (t) => {
    const proxy = await tcpProxy({ port: kind === 'Redis' ? redis.port : postgres.port })
    t.after(() => proxy.close())
    const direct = kind === 'Redis' ? redisAt(redis.port) : TABLE
    const distant = direct.replace(/:\d+/, `:${proxy.port}`)
    await using app = await open(direct, 'race')
    await using first = await open(distant, 'race')
    await using second = await open(distant, 'race')
    let runs = 0
    schedule(app, 'invoices', RARELY, () => assert.ok(++runs > 1))
    await failOnce(app, 'invoices')
    proxy.delay(30)
    assert.match(
      textOf(await inApplication(first)('/')),
      /content holdfast (?!.*store has a problem).*1 job needs attention/,
    )
    const press = async (leases, time = PLANNED.toJSON()) => {
      const post = { method: 'POST', headers: { origin: 'http://localhost' } }
      const request = new Request(`http://localhost/?job=invoices&action=trigger&planned-at=${time}`, post)
      return (await fetchDashboard(leases, { canRead: 'checked-by-server', authorize: () => 'ada' })(request)).status
    }
    const statuses = await Promise.all([first, second, first, second].map((leases) => press(leases)))
    assert.deepEqual(statuses.sort(), [303, 409, 409, 409])
    await until('it has succeeded', async () => (await app.history('invoices')).state === 'ok')
    assert.deepEqual([await press(first), await press(first, ''), await press(first, '2026')], [409, 400, 400])
    assert.deepEqual([runs, (await app.history('invoices')).triggers], [2, undefined])
  })

test("times are in the job's zone, and a store that knows no waiters has no column for them", async (t) => {
  await using app = await open(TABLE, 'zones')
  schedule(app, 'invoices', { cron: '30 2 5 1 *', timeZone: 'Europe/Berlin' }, () => {})
  await until('it is registered', async () => !!(await app.history('invoices')))
  const [target, env] = [['--store', TABLE, '--namespace', 'zones'], { TZ: 'UTC' }]
  const get = await standalone(t, target, env)
  const outputs = [
    textOf(await get('/?job=invoices')),
    (await cli.run(['jobs', ...target], { env })).stdout,
    (await cli.run(['history', 'invoices', ...target], { env })).stdout,
  ]
  for (const output of outputs) {
    assert.match(output, /02:30:00 \+0100/)
    assert.doesNotMatch(output, /\d\d:\d\d:\d\d(?! [+-]\d{4})/)
  }
  await using _first = await app.semaphore('gpus', { limit: 2 }).acquire()
  await using _second = await app.semaphore('gpus', { limit: 2 }).acquire()
  assert.match(textOf(await get('/?view=leases')), /TTL left gpus 2 permits in use (?!.*(?:unknown|gpus))/)
})

test("the cause of a command's failure is its error, and not its last line", async () => {
  const scripts = {
    'TypeError: no customer': 'console.log("starting"); throw new TypeError("no customer")',
    'Error: [ { "path": "id" } ]': 'throw new Error(JSON.stringify([{ path: "id" }], null, 2))',
    'just text': 'throw "just text"',
    "Error: logged { code: 'E' }":
      'console.error(Object.assign(new Error("logged"), { code: "E" })); process.exitCode = 1',
    'disk full · giving up': 'console.log("disk full\\ngiving up"); process.exitCode = 1',
  }
  const run = (script: string, index: number) => {
    const file = join(cli.directory, `script-${index}.cjs`)
    writeFileSync(file, script)
    const flags = ['--store', TABLE, '--namespace', 'causes', '--slot', 's', '--record-output']
    return cli.run(['run', ...flags, `job-${index}`, '--', process.execPath, file])
  }
  await Promise.all(Object.values(scripts).map(run))
  await using leases = await open(TABLE, 'causes')
  const causes = [...(await inApplication(leases)('/')).matchAll(/class="cause">([^<]*)/g)].map(([, text]) =>
    decode(text),
  )
  assert.deepEqual(causes, Object.keys(scripts))
})

test('more keys of once() than the limit hide no job from the page, the filter or /metrics', async (t) => {
  await using app = await open(redisAt(redis.port), 'orders')
  await app.once('order:first', { slot: 'handled' }, () => {})
  const [name] = await redis.send('KEYS', '*orders*first*history')
  const value = String(await redis.send('GET', name))
  const copies = Array.from({ length: MAX_LISTED + 1 }, (_, id) =>
    [String(name), value].map((text) => text.replace('first', `${id}`)),
  )
  await redis.send('MSET', ...copies.flat())
  schedule(app, 'send-invoices', RARELY, () => assert.fail())
  await failOnce(app, 'send-invoices')
  const get = await standalone(t, ['--store', redisAt(redis.port), '--namespace', 'orders'], {}, '1m')
  assert.match(textOf(await get('/')), /1 job needs attention.*All 10003 Problems 1 .*send-invoices .*order:0 OK/)
  assert.match(textOf(await get('/?q=send')), /All 1 Problems 1 .*send-invoices/)
  assert.match(textOf(await get('/?q=order:9999')), /All 1 Problems 0 .*order:9999 OK/)
  assert.match(await get('/metrics'), /_failed\{key="send-invoices"\} 1/)
})

test('a refresh does not read thousands of healthy keys one by one, and /metrics still has them', async (t) => {
  const count = 2_000
  await using app = await open(redisAt(redis.port), 'mails')
  await app.once('mail:first', { slot: 'handled' }, () => {})
  await app.once('mail:bounced', { slot: 'handled' }, () => assert.fail()).catch(() => {})
  const [name] = await redis.send('KEYS', '*mails*first*history')
  const pair = [String(name), String(await redis.send('GET', name))]
  const copies = Array.from({ length: count }, (_, id) => pair.map((text) => text.replace('first', `${id}`)))
  await redis.send('MSET', ...copies.flat())
  const commands = async () => Number(/total_commands_processed:(\d+)/.exec(await redis.send('INFO', 'stats'))[1])
  const before = await commands()
  assert.match(textOf(await inApplication(app, { refreshMs: 60_000 })('/')), /1 job needs attention.*mail:0 OK/)
  const cost = (await commands()) - before
  t.diagnostic(`${cost} commands for ${count} keys`)
  assert.ok(cost < 3 * count, String(cost))
  const get = await standalone(t, ['--store', redisAt(redis.port), '--namespace', 'mails'], {}, '1m')
  assert.match(await get('/metrics'), /_failed\{key="mail:1999"\} 0/)
})

test('no reader denies that a message is stored', async () => {
  await using app = await open(TABLE, 'messages')
  const fail = () => Promise.reject(new Error('no space'))
  await app.once('recorded', { slot: 's', recordErrors: true }, fail).catch(() => {})
  await app.once('overdue', { slot: 's', recordErrors: true, overdueAfterMs: 1_000 }, fail).catch(() => {})
  await app.once('plain', { slot: 's' }, fail).catch(() => {})
  await until('it is overdue', async () => (await app.history('overdue')).problem === 'overdue')
  await app.close()
  const target = ['--store', TABLE, '--namespace', 'messages']
  const { stderr } = await cli.run(['jobs', '--check', ...target])
  assert.deepEqual(stderr.match(/"\w+"(?=.*not stored)/g), ['"plain"'], stderr)
  assert.doesNotMatch((await cli.run(['history', 'overdue', ...target])).stdout, /not stored/)
})

const shell = (line: string, env: object = { HOLDFAST_STORE: TABLE }) =>
  cli.spawn('sh', ['-c', `holdfast() { exec "$NODE" "$MAIN" "$@"; }; ${line}`], {
    env: { ...env, NODE: process.execPath, MAIN },
  })

test('every suggested command works when it is pasted', async (t) => {
  const key = `it's $HOME; "x"`
  await using app = await open(TABLE, 'paste')
  let work: (lease) => unknown = () => assert.fail()
  schedule(app, key, { ...RARELY, idlePollMs: 1_000 }, (lease) => work(lease))
  await failOnce(app, key)
  const [target, env] = [['--store', TABLE, '--namespace', 'paste'], { HOLDFAST_STORE: TABLE }]
  // Only a job whose command has failed is offered holdfast run.
  assert.equal((await cli.run(['run', ...target, '--slot', 's', 'manual', '--', 'false'], { env })).code, 1)
  const get = await standalone(t, target, env)
  const offered = new Set<string>()
  const pasted = new Set<string>()
  const note = (lines: string[]) => {
    for (const line of lines) offered.add(line)
    return lines
  }
  const inText = ({ stdout, stderr }) => note(`${stdout}${stderr}`.match(/holdfast [a-z]+ --store .*/g) ?? [])
  const fromCli = async (...args: string[]) => inText(await cli.run([args[0], ...target, ...args.slice(1)], { env }))
  const fromPage = async (query, read = get) =>
    note(
      [...(await read(`/?${new URLSearchParams(query)}`)).matchAll(/<code>(holdfast [^<]*)/g)].map(([, line]) =>
        decode(line),
      ),
    )
  /** Pastes the one line that matches, and returns what that command suggests in turn. */
  const paste = async (lines: string[], pattern: RegExp, more = '') => {
    const line = lines.find((each) => pattern.test(each))
    assert.match(line, /--store "\$HOLDFAST_STORE" --namespace paste/, String(lines))
    pasted.add(line)
    const result = await shell(line.replace(/COMMAND|(?<=-- )command/, 'true') + more).ended
    assert.equal(result.code, 0, `${line}: ${result.stderr}`)
    return inText(result)
  }
  const reaches = (state: string) => until(state, async () => (await app.history(key)).state === state)

  const failed = await fromPage({ job: key })
  const advice = await paste(await fromCli('jobs', '--check'), /history.*HOME/)
  assert.deepEqual(
    advice.filter((line) => !failed.includes(line)),
    [],
  )
  work = () => {}
  await paste(failed, /--planned-at/)
  await reaches('ok')
  assert.deepEqual((await app.history(key)).runs[0].slot, PLANNED)
  await paste(await paste(failed, /pause/), /resume/)
  work = ({ signal }) => once(signal, 'abort').then(() => signal.throwIfAborted())
  await paste(failed, /trigger(?!.*--planned-at)/)
  await reaches('running')
  await paste(await fromPage({ job: key }), /stop/)
  await reaches('failed')
  await paste(failed, /--clear/)
  const manual = await paste([...offered], /history.*manual/)
  await paste(manual, /run .*--slot/)
  assert.equal((await app.history('manual')).state, 'ok')
  await paste(manual, /--clear/)
  await paste(await fromCli('history', 'absent'), /jobs/)
  await paste(await fromCli('show', 'lock'), /run/)

  const lease = await app.acquire('lock', { heartbeat: false })
  const held = await fromPage({ lease: 'lock' })
  assert.deepEqual(await fromCli('show', 'lock'), [held[1]])
  const watching = shell(held[0])
  pasted.add(held[0])
  await watching.waitForOutput(/held|holder/)
  watching.process.kill()
  const revoked = await paste(await paste(held, /revoke/), /show/)
  assert.equal((await app.inspect('lock')).state, 'revoked')
  // Without a terminal, the command cannot ask for its confirmation.
  await paste(revoked, /--force/, ' --yes')
  assert.equal(await app.inspect('lock'), null)
  await lease.release()
  assert.deepEqual(
    [...offered].filter((line) => !pasted.has(line)),
    [],
  )

  const other = { HOLDFAST_STORE: postgres.url() }
  const [unnamed] = inText(await cli.run(['history', ...target, 'absent'], { env: other }))
  assert.equal(unnamed, 'holdfast jobs --store YOUR_STORE_URL --namespace paste')
  assert.equal((await shell(unnamed).ended).code, 64)
  const commandArgs = ['--store', 'postgres://app:hunter2@db/shop']
  await using _again = await app.acquire('lock')
  const [inApp] = await fromPage({ lease: 'lock' }, inApplication(app, { commandArgs }))
  assert.match(inApp, /--store YOUR_STORE_URL /)
  assert.deepEqual((await fromPage({ lease: 'lock' }, inApplication(app)))[0], inApp)
})

/** Runs commands with a `--store` for each URL of the variable, and pastes what they suggest. */
function terminal(urls: string[], ...more: string[]) {
  const env = { HOLDFAST_STORE: urls.join(' ') }
  const target = [...urls.flatMap((url) => ['--store', url]), ...more]
  const paste = async (text: string, pattern: RegExp) => {
    const line = pattern.exec(text)?.[0] ?? assert.fail(`${pattern} is not in: ${text}`)
    assert.doesNotMatch(text, /hunter2|YOUR_STORE_URL/)
    const { code, stdout, stderr } = await shell(line, env).ended
    assert.equal(code, 0, `${line}: ${stderr}`)
    return stdout + stderr
  }
  const start = (command: string, ...args: string[]) => cli.start([command, ...target, ...args], { env })
  const run = async (command: string, ...args: string[]) => {
    const { stdout, stderr } = await cli.run([command, ...target, ...args], { env })
    return stdout + stderr
  }
  return { env, start, run, paste }
}

test('the commands that cron and a refused run suggest work when they are pasted', async (t) => {
  const { start, run, paste } = terminal([TABLE], '--namespace', 'advice')
  await using app = await open(TABLE, 'advice')
  const retired = schedule(app, 'retired', RARELY, () => {})
  await until('it is registered', async () => !!(await app.history('retired')))
  await retired.stop()
  await using _blocker = await app.acquire('blocked')
  const file = join(cli.directory, 'advice.crontab')
  writeFileSync(file, `# name: blocked\n@every 2s true\n# name: rare\n${RARELY.cron} true\n`)
  const cron = start('cron', '--file', file)
  t.after(() => cron.process.kill() && cron.exited)
  const said = async (pattern: RegExp) => (await cron.waitForOutput(pattern))[0]
  await paste(await said(/clear it: .*\n/), /holdfast .*/)
  assert.equal(await app.history('retired'), null)
  assert.match(await paste(await said(/missed .*\n/), /holdfast history [^;\n]*/), /key +blocked/)

  const once = () => run('run', '--slot', 's', 'rare', '--', 'true')
  await paste(await run('stop', 'rare'), /holdfast pause .*/)
  await paste(await once(), /holdfast resume .*/)
  await once()
  await paste(await paste(await once(), /holdfast trigger .*/), /holdfast history .*/)
  await until('the trigger has run', async () => !!(await app.history('rare')).runs[0].trigger)
})

test("the commands that are suggested for a reader's slot and a missing -- work when they are pasted", async () => {
  const { run, paste } = terminal([TABLE], '--namespace', 'slots')
  await using app = await open(TABLE, 'slots')
  await using reader = await app.readWrite('shared').read.acquire({ ttlMs: 30_000 })
  await paste(await run('revoke', 'shared'), /holdfast revoke .*/)
  await reader.renew().catch(() => {})
  assert.equal(reader.signal.reason?.reason, 'revoked')
  assert.equal(await paste(await run('run', 'key', 'ls', '-d', '/'), /holdfast run .*/), '/\n')
})

test('the commands that are suggested for a quorum, also by torture, work when they are pasted', async (t) => {
  const servers = await Promise.all([1, 2, 3].map(() => redisServer({ password: 'hunter2' })))
  const urls = servers.map(({ port }) => redisAt(port).replace('//', '//default:hunter2@'))
  const app = await connect(urls, { ttlMs: 30_000, onWarning() {} })
  t.after(() => app.close().finally(() => Promise.all(servers.map((server) => server.end()))))
  const { env, run, paste } = terminal(urls)
  const lease = await app.acquire('lock', { heartbeat: false })
  await paste(await run('show', 'lock'), /holdfast revoke .*/)
  assert.equal((await app.inspect('lock')).state, 'revoked')
  await lease.release()
  const report = await run('torture', '--workloads', 'lease', '--faults', 'kill-waiter', '--cycles', '1', '--ttl', '1s')
  // So short a run is inconclusive, so its exit code says nothing.
  const { stdout, stderr } = await shell(/holdfast torture --.*/.exec(report)[0], env).ended
  assert.match(stdout + stderr, /the quorum of .*Repeat with/s)
})
