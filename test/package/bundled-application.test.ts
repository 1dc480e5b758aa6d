/** `connect()` and the heartbeat thread in an application that is one file, with no `node_modules`. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { build } from 'esbuild'
import { connect, registerDrivers, serveHeartbeatThread } from '../../src/connect/index.js'
import { CliFixture } from '../support/cli/fixture.js'
import { ROOT } from '../support/host/packaging.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { mongodbServer } from '../support/servers/mongodb.js'
import { postgresServer } from '../support/servers/postgres.js'
import { redisServer } from '../support/servers/redis.js'

const TTL_MS = 4_000
const at = new CliFixture()
const redis = await redisServer()
const url = `${redis.url()}?trust-restart=yes`
const rival = await connect(url, { onWarning() {} })
after(async () => {
  at.end()
  await rival.close()
  await redis.end()
})

/** The options that the manual gives. */
const FORMATS = {
  mjs: {
    format: 'esm',
    banner: { js: "import { createRequire } from 'module'; const require = createRequire(import.meta.url);" },
  },
  cjs: { format: 'cjs', define: { 'import.meta.url': '__filename' } },
} as const

async function bundle(name: string, contents: string): Promise<string> {
  const outfile = join(at.directory, name)
  const stdin = { contents, resolveDir: ROOT }
  const { warnings } = await build({ stdin, outfile, bundle: true, platform: 'node', ...FORMATS[name.slice(-3)] })
  assert.deepEqual(warnings, [])
  return outfile
}

const BLOCKING = `
import { existsSync, writeSync } from 'node:fs'
import { connect, registerDrivers, serveHeartbeatThread } from 'holdfast/connect'
import * as ioredis from 'ioredis'

registerDrivers({ ioredis })

async function main([url, key, heartbeat]) {
  const workerFile = import.meta.url
  const thread = { thread: { heartbeat, workerFile }, 'standby-thread': { workerFile } }[heartbeat]
  const timing = { ttlMs: ${TTL_MS}, renewEveryMs: 500, callTimeoutMs: 3000 }
  const leases = await connect(url, { ...thread, ...timing, waitForStore: true })
  const lease = await leases.acquire(key)
  writeSync(1, 'blocking\\n')
  while (!existsSync(key)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
  console.log('held', lease.held)
  await leases.close()
}
if (!serveHeartbeatThread()) main(process.argv.slice(2))`

describe('a Redis lease and an event loop that is blocked for more than its TTL', { concurrency: true }, () => {
  const files = { mjs: bundle('app.mjs', BLOCKING), cjs: bundle('app.cjs', BLOCKING) }
  for (const [format, heartbeat, survives] of [
    ['mjs', 'thread', true],
    ['cjs', 'thread', true],
    ['mjs', 'standby-thread', true],
    ['cjs', 'standby-thread', true],
    ['cjs', 'no-worker-file', false],
  ] as const) {
    test(`${format}, ${heartbeat}: the lease ${survives ? 'survives' : 'is lost (control)'}`, async () => {
      const key = `${format}-${heartbeat}`
      const app = at.spawn(process.execPath, [await files[format], url, key, heartbeat], {
        env: { HOLDFAST_TTL_WARNINGS: '1' },
      })
      await app.waitForOutput(/blocking/)
      await delay(1.5 * TTL_MS)
      assert.equal((await rival.tryAcquire(key)) === null, survives)
      writeFileSync(join(at.directory, key), '')
      const { code, stdout, stderr } = await app.ended
      assert.deepEqual([code, stdout], [0, `blocking\nheld ${survives}\n`], stderr)
      if (!survives) assert.match(stderr, /No standby thread .* lacks the file that it runs; pass as workerFile/)
    })
  }
})

describe('mistakes', () => {
  const open = (workerFile) => connect(url, { heartbeat: 'thread', workerFile })
  const fileWith = (name: string, text: string) => {
    writeFileSync(join(at.directory, name), text)
    return join(at.directory, name)
  }

  test('a workerFile that is relative, missing or unused', async () => {
    for (const file of ['worker.js', '', 1, null]) await assert.rejects(open(file), /must be an absolute path/)
    await assert.rejects(open(new URL(`file://${at.directory}/none.js`)), /none\.js" does not exist/)
    await assert.rejects(connect(url, { heartbeat: 'event-loop', workerFile: import.meta.url }), /has no effect/)
    assert.equal(serveHeartbeatThread(), false)
  })

  test('a workerFile that does not serve, or that starts the application again', async () => {
    await assert.rejects(open(fileWith('empty.cjs', '')), /exited with code 0; .*must call serveHeartbeatThread/)
    const again = `import { connect } from '${new URL('../../bundle/lib/connect.js', import.meta.url)}'
      await connect('${url}', { heartbeat: 'thread', workerFile: import.meta.url })`
    await assert.rejects(open(fileWith('again.mjs', again)), /its own heartbeat thread; .*serveHeartbeatThread/)
  })

  test('registerDrivers() with something other than modules', () => {
    assert.throws(() => registerDrivers(undefined), /pass the modules by name/)
    assert.throws(() => registerDrivers({ Redis: {} }), /unknown name "Redis"; use ioredis, /)
    for (const pg of [undefined, { query() {} }]) assert.throws(() => registerDrivers({ pg }), /whole module 'pg'/)
  })
})

if (!IS_SAMPLE) {
  test('a workerFile that neither serves nor ends', { timeout: 180_000 }, async () => {
    const workerFile = join(at.directory, 'silent.cjs')
    writeFileSync(workerFile, 'setInterval(() => {}, 1000)')
    await assert.rejects(connect(url, { heartbeat: 'thread', workerFile }), /did not answer.*serveHeartbeatThread/)
  })

  test('the other drivers, and the versions that are assumed', async (t) => {
    const servers = await Promise.all([postgresServer(), mariadbServer(), mongodbServer()])
    t.after(() => Promise.all(servers.map((server) => server.end())))
    const [postgres, mysql, mongodb] = servers
    const file = await bundle(
      'drivers.cjs',
      `import { connect, registerDrivers } from 'holdfast/connect'
      import * as mongodb from 'mongodb'
      import * as mysql2 from 'mysql2'
      import * as pg from 'pg'
      import manifest from 'pg/package.json'
      import * as redis from 'redis'

      async function attempt(url) {
        try {
          const leases = await connect(url, { waitForStore: true })
          console.log(await leases.run('k', () => 'ok').finally(() => leases.close()))
        } catch (error) {
          console.log(error.message)
        }
      }
      async function main(urls) {
        await attempt(urls[0])
        await attempt(urls[2])
        registerDrivers({ mongodb, mysql2, pg, redis })
        for (const url of urls) await attempt(url)
        await attempt(urls[0] + '&channel_binding=disable')
        registerDrivers({ 'pg/package.json': manifest })
        await attempt(urls[0] + '&channel_binding=disable')
      }
      main(process.argv.slice(2))`,
    )
    const tables = [postgres.url(), `mysql://root@127.0.0.1:${mysql.port}/test`].map((each) => `${each}?locks=table`)
    const { stdout, stderr } = await at.spawn(process.execPath, [file, ...tables, mongodb.url(), url]).ended
    const expected = /^cannot load pg.*registerDrivers\(\{ pg \}\).*\n.*\n(?:ok\n){4}.*'pg\/package\.json'.*\nok\n$/
    assert.match(stdout, expected, stdout + stderr)
    assert.match(stdout, /needs the mongodb package.*registerDrivers/)
  })
}
