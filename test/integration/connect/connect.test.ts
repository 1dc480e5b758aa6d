import assert from 'node:assert/strict'
import { chownSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { ROOT, run } from '../../support/host/packaging.js'
import { makeCertificates } from '../../support/servers/certificates.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresDirectory, postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const directory = postgresDirectory()
const { caFile, certFile, keyFile } = makeCertificates(directory)
chownSync(keyFile, statSync(directory).uid, statSync(directory).gid)
const socket = join(directory, 'redis.sock')
const hba = join(directory, 'hba.conf')
writeFileSync(hba, 'host all bound 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\nlocal all all trust\n')
const [redis, postgres, mysql] = await Promise.all([
  redisServer({ tls: true, password: 'secret', args: ['--unixsocket', socket] }),
  postgresServer([
    'ssl=on',
    `ssl_cert_file=${certFile}`,
    `ssl_key_file=${keyFile}`,
    `hba_file=${hba}`,
    `unix_socket_directories=${directory}`,
  ]),
  mariadbServer([`ssl-cert=${certFile}`, `ssl-key=${keyFile}`]),
])
after(async () => {
  await Promise.all([redis.end(), postgres.end(), mysql.end()])
  rmSync(directory, { recursive: true })
})

await Promise.all([allowBothKinds(postgres), allowBothKinds(mysql)])

const TRUST = 'trust-restart=yes'
const postgresTable = `${postgres.url()}?locks=table&holdfast-schema=own&application_name=pooled&${TRUST}`
const mysqlTable = `${mysql.database.url}?locks=table&${TRUST}`

/** Checks that two clients of the URL exclude each other. */
async function use(url: string | string[]): Promise<void> {
  const open = () => connect(url, { ttlMs: 30_000 })
  await using first = await open()
  await using second = await open()
  await first.run('k', async () => assert.equal(await second.tryAcquire('k'), null))
}

test('Redis: sockets, Valkey URLs and unverified TLS, with the console left alone', async () => {
  const before = { ...console }
  await use(`unix://:secret@${socket}?db=3&${TRUST}`)
  await use(`"valkey://:secret@127.0.0.1:${redis.port}?family=4&prefix=tagged&hash-tag=yes&server-checks=no"\n`)
  const secure = `rediss://:secret@127.0.0.1:${redis.tlsPort}?${TRUST}`
  await assert.rejects(use(secure), /certificate.*tls-verify=no/)
  await use(`${secure}&tls-verify=no`)
  await assert.rejects(use(`redis://secret@127.0.0.1:${redis.port}`), /a password follows a colon/)
  assert.deepEqual({ ...console }, before)
})

for (const locks of ['session', 'table']) {
  test(`PostgreSQL, ${locks} locks: certificates and channel binding are enforced`, async () => {
    await postgres.sql("DROP ROLE IF EXISTS bound; CREATE ROLE bound SUPERUSER LOGIN PASSWORD 'secret'")
    const url = (user: string, query: string) =>
      `postgres://${user}@127.0.0.1:${postgres.port}/postgres?locks=${locks}&${TRUST}&${query}`
    await assert.rejects(use(url('postgres', 'sslmode=require')), /certificate.*sslmode=no-verify/)
    await use(url('postgres', 'sslmode=require&uselibpqcompat=true&schema=x&pgbouncer=true'))
    const binding = `channel_binding=require&sslrootcert=${caFile}`
    await use(url('bound:secret', binding))
    await assert.rejects(use(url('postgres', binding)), /does not offer channel binding/)
  })

  test(`MySQL, ${locks} locks: certificates are enforced, and sockets work`, async () => {
    const url = `${mysql.database.url}?locks=${locks}&${TRUST}`
    await assert.rejects(use(`${url}&sslaccept=strict`), /certificate.*ssl=encrypt/)
    await use(`${url}&sslaccept=strict&ssl-ca=${caFile}`)
    await use(`mysql://root@/test?socketPath=${await mysql.sql('SELECT @@socket')}&locks=${locks}&${TRUST}`)
  })
}

test('the advice on a socket in the path reaches the server', async () => {
  const mysqlSocket = await mysql.sql('SELECT @@socket')
  for (const [wrong, parameter, right] of [
    [
      `postgres://postgres@/${directory}/.s.PGSQL.${postgres.port}/postgres`,
      'host',
      `postgres://postgres@/postgres?host=${directory}&port=${postgres.port}`,
    ],
    [`mysql://root@/${mysqlSocket}/test`, 'socket', `mysql://root@/test?socket=${mysqlSocket}`],
  ]) {
    assert.throws(() => parseStoreUrl(wrong), new RegExp(`Unix socket belongs in the parameter ${parameter}`))
    await use(`${right}&locks=table&${TRUST}`)
  }
})

test('table stores join a quorum, and close() closes their pools', { timeout: 60_000 }, async () => {
  await use(postgresTable)
  assert.deepEqual(await postgres.sql("SELECT to_regclass('own.leases')::text"), ['own.leases'])
  await use([postgresTable, mysqlTable, `unix://:secret@${socket}?${TRUST}`])
  const connections = async () => [
    ...(await postgres.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'pooled'")),
    ...(await mysql.sql("SELECT id FROM information_schema.processlist WHERE user = 'app'")),
  ]
  while ((await connections()).length > 0) await sleep(50)
})

test('a pool keeps the process alive during queries, but not when it is idle', async () => {
  const program = `
    import { connect } from 'holdfast/connect'
    for (const url of process.argv.slice(1)) await (await connect(url, { ttlMs: 30000 })).run('idle', async () => {})
    setTimeout(() => process.exit(1), 8000).unref()`
  await run(process.execPath, ['--input-type=module', '-e', program, postgresTable, `${mysqlTable}&ssl=encrypt`], ROOT)
})
