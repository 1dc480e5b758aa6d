/** Both threads connect with the application's settings, or not at all. Each application is a process of its own. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { forward, listen } from '../../support/cli/tls.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-threads-'))
const [postgres, redis] = await Promise.all([postgresServer(), redisServer({ tls: true })])
after(async () => {
  await Promise.all([postgres.end(), redis.end()])
  rmSync(directory, { recursive: true, force: true })
})

const PASSWORD = 'made-up-password'
await postgres.sql(`create role app login superuser password '${PASSWORD}'`)
await postgres.sql('create role tight login connection limit 16')
await postgres.sql('create database tight owner tight')
await postgres.stopNow()
const postgresCa = postgres.useTls()
writeFileSync(
  join(postgres.data, 'pg_hba.conf'),
  'host all app 127.0.0.1/32 password\nhost all all 127.0.0.1/32 trust\n',
)
await postgres.start()

let files = 0
function fileWith(text: string, extension = 'mjs'): string {
  const path = join(directory, `${++files}.${extension}`)
  writeFileSync(path, text)
  return path
}

const REDIS = `${redis.url()}?trust-restart=yes`
const REDIS_TLS = `${redis.url({ tls: true })}?trust-restart=yes`
const PRELUDE = `
  import { execFileSync } from 'node:child_process'
  import { readFileSync } from 'node:fs'
  import { createRequire } from 'node:module'
  import tls from 'node:tls'
  import { connect, serveHeartbeatThread } from '${new URL('../../../src/connect/index.js', import.meta.url)}'
  const pg = () => createRequire('${import.meta.url}')('pg')
  const ca = readFileSync(${JSON.stringify(postgresCa)})
  const block = (ms) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
  const warnings = []
  const onWarning = ({ message }) => warnings.push(message)
  // The standby thread has half of the TTL to load a driver and connect.
  const open = (url, options) => connect(url, { ttlMs: 20_000, callTimeoutMs: 9_000, onWarning, ...options })
  const take = (leases) => leases.acquire('key ' + process.pid, { waitMs: 60_000 })
  /** Blocks until a thread has renewed each lease, or it is lost. */
  function outcomeOf(...all) {
    const watched = all.map((lease) => ({ lease, leftMs: Infinity }))
    for (; watched.some(({ outcome }) => !outcome); block(20))
      for (const each of watched) {
        const { remainingMs } = each.lease
        each.outcome ??= remainingMs === 0 ? 'lost' : remainingMs > each.leftMs + 100 ? 'renewed' : undefined
        each.leftMs = remainingMs
      }
    return [...new Set(watched.map(({ outcome }) => outcome))].join()
  }`

async function outputOf(body: string, { flags = [], env = {} } = {}): Promise<string> {
  const file = fileWith(`${PRELUDE}\n${body}\nprocess.exit()`)
  const options = { env: { ...process.env, HOLDFAST_TTL_WARNINGS: '1', ...env }, timeout: 120_000 }
  return (await promisify(execFile)(process.execPath, [...flags, file], options)).stdout.trim()
}

/** Returns a URL of PostgreSQL, behind a relay that notices the password. */
async function tapped(t: TestContext) {
  const tap = { url: '', sawPassword: false, sockets: [] }
  const port = await listen(t, (socket) => {
    tap.sockets.push(socket)
    forward(socket, postgres.port)
    socket.on('data', (data) => {
      tap.sawPassword ||= data.includes(PASSWORD)
    })
  })
  tap.url = `postgres://app:${PASSWORD}@127.0.0.1:${port}/postgres`
  return tap
}

// Each test starts a process with several threads, so all of them at once would starve the other files.
describe('the threads', { concurrency: 3 }, () => {
  test('control: the relay sees a password that is sent without TLS', async (t) => {
    const tap = await tapped(t)
    await outputOf(`await take(await open('${tap.url}'))`)
    assert.ok(tap.sawPassword)
  })

  for (const [name, setUp] of Object.entries({
    'pg.defaults.ssl': 'pg().defaults.ssl = { ca }',
    // The certificates matter only once the variable is set.
    'a process.env that was replaced, as in Jest':
      "process.env = { ...process.env, PGSSLMODE: 'verify-full' }; tls.setDefaultCACertificates([ca])",
  }))
    for (const heartbeat of [undefined, 'thread'])
      test(`${heartbeat ? 'heartbeat' : 'standby'} thread: ${name} turns on TLS`, async (t) => {
        const tap = await tapped(t)
        const output = await outputOf(`${setUp}
          console.log(outcomeOf(await take(await open('${tap.url}', { heartbeat: ${JSON.stringify(heartbeat)} }))))`)
        assert.deepEqual([output, tap.sawPassword], ['renewed', false])
      })

  test('heartbeat thread: pg.defaults may be set between connect() and the first call', async (t) => {
    const tap = await tapped(t)
    const output = await outputOf(`
      const leases = await open('${tap.url.replace(`:${PASSWORD}`, '')}', { heartbeat: 'thread' })
      Object.assign(pg().defaults, { ssl: { ca }, password: '${PASSWORD}' })
      console.log((await take(leases)).held)`)
    assert.deepEqual([output, tap.sawPassword], ['true', false])
  })

  test('standby thread: pg.defaults may change while a lease is held', async () => {
    const output = await outputOf(`
      Object.assign(pg().defaults, { password: '${PASSWORD}' })
      const leases = await open('${postgres.url('app')}')
      await (await take(leases)).release()
      Object.assign(pg().defaults, { password: 'outdated', ssl: { ca: 'outdated' } })
      const lease = await take(leases)
      pg().defaults.password = '${PASSWORD}'
      pg().defaults.ssl.ca = ca
      await new Promise((resolve) => setTimeout(resolve, 300))
      console.log(outcomeOf(lease))`)
    assert.equal(output, 'renewed')
  })

  const WITH_FUNCTION = 'pg().defaults.ssl = { ca, checkServerIdentity() {} }'
  const REFUSAL = /pg\.defaults\.ssl cannot be copied to a thread.*workerFile/

  test('standby thread: a function in pg.defaults.ssl stops it, and the warning says so', async (t) => {
    const tap = await tapped(t)
    const output = await outputOf(`${WITH_FUNCTION}
      const lease = await take(await open('${tap.url}'))
      console.log(outcomeOf(lease))
      await lease.release()
      await new Promise((resolve) => setTimeout(resolve, 300))
      console.log(warnings.join())`)
    assert.match(output, /^lost\n/)
    assert.match(output, REFUSAL)
    assert.equal(tap.sawPassword, false)
  })

  test('heartbeat thread: that function is refused, unless the URL or a workerFile has the setting', async (t) => {
    const tap = await tapped(t)
    const workerFile = JSON.stringify(fileWith(`${PRELUDE}\n${WITH_FUNCTION}\nserveHeartbeatThread()`))
    const output = await outputOf(`
      const attempt = (url, options) => open(url, { heartbeat: 'thread', ...options }).then(take).then(
        (lease) => lease.release().then(() => console.log('granted')),
        (error) => console.log(error.message),
      )
      await attempt('${tap.url}', { workerFile: ${workerFile} })
      const early = await open('${tap.url}', { heartbeat: 'thread' })
      ${WITH_FUNCTION}
      await attempt('${tap.url}', { workerFile: ${workerFile} })
      await attempt('${tap.url}?sslrootcert=${postgresCa}')
      await attempt('${tap.url}')
      await early.tryAcquire('late').catch((error) => console.log(error.message))`)
    const lines = output.split('\n')
    assert.deepEqual([lines.length, ...lines.slice(0, 3), tap.sawPassword], [5, 'granted', 'granted', 'granted', false])
    for (const line of lines.slice(3)) assert.match(line, REFUSAL)
  })

  test('a function in pg.defaults.password stops a thread only if the server asks for a password', async () => {
    const output = await outputOf(`
      pg().defaults.password = async () => '${PASSWORD}'
      const url = '${postgres.url()}'
      const all = [await open(url), await open(url, { heartbeat: 'thread', namespace: 'b' })]
      console.log(outcomeOf(...(await Promise.all(all.map(take)))))
      const leases = await open('${postgres.url('app')}', { heartbeat: 'thread' })
      await leases.inspect('k').catch((error) => console.log(error.message))`)
    assert.match(output, /^renewed\n.*pg\.defaults\.password cannot be copied to a thread.*workerFile/)
  })

  test('a login whose password function fails leaves no connection behind', async (t) => {
    const tap = await tapped(t)
    const password = t.mock.fn(() => Promise.reject(new Error('no token')))
    t.mock.property(pg.defaults, 'password', password)
    await using leases = await connect(tap.url.replace(`:${PASSWORD}`, ''), { onWarning() {} })
    await assert.rejects(leases.inspect('k'), /no token/)
    await until('the sockets are closed', async () => tap.sockets.every((socket) => socket.destroyed))
  })

  for (const [name, setUp, launch] of [
    ['--use-system-ca', '', { flags: ['--use-system-ca'], env: { SSL_CERT_FILE: fileWith(redis.ca, 'pem') } }],
    ['--use-openssl-ca', '', { flags: ['--use-openssl-ca'], env: { SSL_CERT_FILE: fileWith(redis.ca, 'pem') } }],
    ['setDefaultCACertificates()', `tls.setDefaultCACertificates([${JSON.stringify(redis.ca)}])`, {}],
  ] as const)
    test(`both trust the authorities of ${name}`, async () => {
      const body = `${setUp}
        const all = [await open('${REDIS_TLS}'), await open('${REDIS_TLS}', { heartbeat: 'thread', namespace: 'b' })]
        console.log(outcomeOf(...(await Promise.all(all.map(take)))))`
      assert.equal(await outputOf(body, launch), 'renewed')
    })

  test('heartbeat thread: it trusts no more than the application, and keeps its lowest version of TLS', async () => {
    const body = `
      const attempt = async () => {
        await using leases = await open('${REDIS_TLS}', { heartbeat: 'thread' })
        console.log(await leases.inspect('k').catch((error) => error.message))
      }
      await attempt()
      Object.assign(tls, { DEFAULT_MIN_VERSION: 'TLSv1.3', DEFAULT_MAX_VERSION: 'TLSv1.2' })
      await attempt()
      tls.DEFAULT_MAX_VERSION = 'TLSv1.3'
      tls.setDefaultCACertificates([ca])
      await attempt()`
    const output = await outputOf(body, { env: { NODE_EXTRA_CA_CERTS: fileWith(redis.ca, 'pem') } })
    assert.match(output, /^null\n.*protocol.*certificate/is)
  })

  test('standby thread: it logs in with a PGPASSWORD that was rotated in a process with a preload', async () => {
    const body = `
      const leases = await open('${postgres.url('app')}')
      await leases.check()
      process.env.PGPASSWORD = 'outdated'
      const lease = await take(leases)
      process.env.PGPASSWORD = '${PASSWORD}'
      console.log(outcomeOf(lease), process.env.NODE_OPTIONS)`
    const NODE_OPTIONS = `--require ${fileWith('', 'cjs')}`
    assert.equal(await outputOf(body, { env: { PGPASSWORD: PASSWORD, NODE_OPTIONS } }), `renewed ${NODE_OPTIONS}`)
  })

  test('standby thread: twelve Leases for one URL need no twelve further connections', async () => {
    const output = await outputOf(`
      const url = '${postgres.url('tight', 'tight')}?max-connections=1'
      const all = []
      for (let index = 0; index < 12; index++) {
        all.push(await open(url, { namespace: 'tenant' + index, maxBlockedMs: 60_000 + index }))
        await all[index].inspect('k')
      }
      await (await take(all[0])).release()
      console.log(outcomeOf(...(await Promise.all(all.map(take)))))`)
    assert.equal(output, 'renewed')
  })

  test('standby thread: a lease or a group fails as soon as the store says that a key is gone', async () => {
    const output = await outputOf(`
      const leases = await open('${REDIS}')
      const [kept, lease] = [await leases.acquire('kept'), await leases.acquire('vanishing')]
      const group = await leases.acquireAll(['a', 'vanishing too'])
      const deadline = performance.now() + lease.remainingMs
      const script = "for _, key in ipairs(redis.call('KEYS', '*vanishing*')) do redis.call('DEL', key) end"
      execFileSync('redis-cli', ['-p', '${redis.port}', 'EVAL', script, '0'])
      for (const each of [group, lease])
        try {
          for (; ; block(20)) each.assertHeld()
        } catch (error) {
          console.log(error.reason, performance.now() < deadline, each.signal.aborted)
        }
      console.log(kept.held)`)
    assert.equal(output, 'missing true true\nmissing true true\ntrue')
  })

  test('standby thread: with a TTL of minutes, it learns of a loss within the wait after a promotion', async () => {
    const output = await outputOf(`
      const leases = await open('${postgres.url()}', { ttlMs: 180_000 })
      const lease = await take(leases)
      const waitEndsAt = performance.now() + 31_000
      const client = new (pg().Client)('${postgres.url()}')
      await client.connect()
      await client.query('delete from holdfast.leases where fence = $1', [lease.fence])
      while (lease.held && performance.now() < waitEndsAt) block(20)
      console.log(lease.held)`)
    assert.equal(output, 'false')
  })

  test('a process without TLS does not read the certificates', async () => {
    const output = await outputOf(`
      let reads = 0
      const { getCACertificates } = tls
      tls.getCACertificates = (type) => (reads++, getCACertificates(type))
      for (const url of ['${REDIS}', '${postgres.url()}', 'sqlite:${join(directory, 'leases.db')}'])
        for (const heartbeat of [undefined, 'thread']) await (await take(await open(url, { heartbeat }))).release()
      console.log(reads)
      await open('${REDIS_TLS}', { heartbeat: 'thread' })
      console.log(reads > 0)`)
    assert.equal(output, '0\ntrue')
  })
})
