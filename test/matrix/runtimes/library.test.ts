/** The library on Bun and Deno. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe } from 'node:test'
import { ROOT } from '../../compat/build-release.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { everySecond } from '../../support/repository/markdown.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { FAILED_WORK, FAILED_WORK_RESULT } from './failed-work.js'
import { BUN, DENO, LIMITED_DENO, NODE, outputOf, Project } from './project.js'

const project = new Project()
// The tests run concurrently, and a table store warns if it meets session locks in its database.
const [redis, postgres, tableServer] = await Promise.all([
  establishedRedis({ tls: true }),
  establishedPostgres(),
  establishedPostgres(),
])
after(() => Promise.all([redis.end(), postgres.end(), tableServer.end()]))

const STORES = {
  Redis: redis.url(),
  'session locks': `${postgres.url()}?locks=session`,
  table: `${tableServer.url()}?locks=table`,
}

const readme = readFileSync(join(ROOT, 'README.md'), 'utf8')

function readmeExample(text: string): string {
  const code = [...readme.matchAll(/^```[jt]s\n(.*?)^```$/gms)].find(([block]) => block.includes(text))?.[1]
  assert.ok(code, `no example contains ${text}`)
  return code
}

const CONNECT = `
  import { setTimeout as sleep } from 'node:timers/promises'
  import { connect } from 'holdfast/connect'
  const open = (options) => connect(process.env.STORE, { namespace: process.env.NAMESPACE, ...options })`

describe('library', { concurrency: 3 }, () => {
  isolatedTest("Bun: redisGuard() works with Bun's own RedisClient", async (cli) => {
    const source = `
      import assert from 'node:assert/strict'
      import { redisGuard } from 'holdfast/fencing'
      const client = new Bun.RedisClient(process.env.STORE)
      const guard = redisGuard(client)
      const lease = (step, key = 'bun') => ({ key, fence: 2n ** 51n + step, scope: '' })
      const bytes = Buffer.from([0, 255, 128])
      await guard.advance(lease(1n))
      const commands = [
        ['SET', 'text', 'é'], ['GET', 'none'], ['INCRBY', 'n', 7n], ['GET', 'text'], ['SET', 'b', bytes],
      ]
      assert.deepEqual(await guard.write(lease(2n), ...commands), ['OK', null, 7, 'é', 'OK'])
      assert.deepEqual(Buffer.from(await client.getBuffer('b')), bytes)
      const stale = { name: 'StaleFenceError', current: lease(2n).fence }
      await assert.rejects(guard.write(lease(1n), ['SET', 'text', 'late']), stale)
      await assert.rejects(guard.write({ leases: [lease(1n, 'a'), lease(1n)] }, ['SET', 'text', 'late']), stale)
      await assert.rejects(guard.write(lease(2n), ['INCR', 'text']), /not an integer/)
      assert.deepEqual(await guard.write(lease(2n), ['RPUSH', 'list', ...Array(6_998).fill('')]), [6_998])
      console.log(await client.get('text'))
      client.close()`
    assert.equal(await outputOf(project.program(cli, BUN, source, { env: { STORE: STORES.Redis } })), 'é\n')
  })

  for (const [index, runtime] of [BUN, DENO, LIMITED_DENO].entries()) {
    const storeEnv = (url: string, test: string) => ({ env: { STORE: url, NAMESPACE: `${test}-${index}` } })

    isolatedTest(`${runtime.name}: the introductory examples run`, async (cli) => {
      const run = (source: string) => outputOf(project.program(cli, runtime, source))
      const example = (text: string, url: string) => readmeExample(text).replace(/postgres:\/\/[^']+/, url)
      for (const url of ['sqlite:leases.db', STORES.table])
        assert.match(await run(example('leases.run(', url)), /^sending invoices with fencing token \d+\n$/)
      const scheduler = project.program(cli, runtime, everySecond(example('schedule(', 'sqlite:leases.db')))
      await scheduler.waitForOutput(/^sending the invoices for \d{4}-/)
      scheduler.process.kill('SIGTERM')
      await outputOf(scheduler)
    })

    isolatedTest(`${runtime.name}: takes turns with Node.js on Redis and PostgreSQL`, async (cli) => {
      const source = `${CONNECT}
        import { once } from 'node:events'
        const leases = await open()
        console.log('free: ' + (await leases.tryRun('k', () => {})).ran)
        await leases.run('k', { waitMs: 60_000 }, async (lease) => {
          console.log('fence ' + lease.fence + '.')
          await once(process.stdin.resume(), 'end')
          await lease.renew()
        })
        await leases.close()`
      for (const url of Object.values(STORES)) {
        const start = (on: typeof runtime) =>
          project.program(cli, on, source, { ...storeEnv(url, 'turns'), stdin: 'open' })
        let holder = start(runtime)
        let [, fence = ''] = await holder.waitForOutput(/fence (\d+)\./)
        for (const on of [NODE, runtime]) {
          const waiter = start(on)
          await waiter.waitForOutput(/free: false/)
          assert.doesNotMatch(waiter.stdout(), /fence/)
          holder.process.stdin?.end()
          await outputOf(holder)
          const [, next = ''] = await waiter.waitForOutput(/fence (\d+)\./)
          assert.ok(BigInt(next) > BigInt(fence))
          holder = waiter
          fence = next
        }
        holder.process.stdin?.end()
        await outputOf(holder)
      }
    })

    isolatedTest(`${runtime.name}: schedule() runs each planned time once beside Node.js`, async (cli) => {
      const source = `${CONNECT}
        import { schedule } from 'holdfast/cron'
        const leases = await open()
        const job = schedule(leases, 'k', { cron: '* * * * * *' }, (_, run) => console.log(run.plannedAt.getTime()))
        console.error('scheduled')
        process.stdin.resume().on('end', () => job.stop().then(() => leases.close()))`
      const options = { ...storeEnv(STORES.Redis, 'schedule'), stdin: 'open' } as const
      const first = project.program(cli, runtime, source, options)
      await first.waitForOutput(/(\d+\n){2}/)
      const second = project.program(cli, NODE, source, options)
      await second.waitForOutput(/scheduled/)
      await Promise.any([first.waitForOutput(/(\d+\n){5}/), second.waitForOutput(/(\d+\n){2}/)])
      first.process.stdin?.end()
      await second.waitForOutput(/(\d+\n){2}/)
      second.process.stdin?.end()
      const results = await Promise.all([first.ended, second.ended])
      for (const { code, stderr } of results) assert.equal(code, 0, stderr)
      const times = results.flatMap(({ stdout }) => stdout.trim().split('\n'))
      assert.equal(new Set(times).size, times.length, times.join(' '))
    })

    isolatedTest(`${runtime.name}: a heartbeat thread that starts late renews through a blocked loop`, async (cli) => {
      const source = `${CONNECT}
        const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
        await sleep(6_000)
        const leases = await open({ heartbeat: 'thread', ttlMs: 5_000 })
        const other = await open()
        await leases.run('k', async (lease) => {
          block(6_500)
          lease.assertHeld()
          console.log(lease.remainingMs <= 5_000, await other.tryAcquire('k'))
        })
        await Promise.all([leases.close(), other.close()])`
      const start = (url: string) => outputOf(project.program(cli, runtime, source, storeEnv(url, 'thread')))
      for (const output of await Promise.all([STORES.Redis, 'sqlite:leases.db'].map(start)))
        assert.equal(output, 'true null\n')
    })

    isolatedTest(`${runtime.name}: the standby thread renews through a blocked loop, and lets it exit`, async (cli) => {
      const source = `${CONNECT}
        const leases = await open({ ttlMs: 6_000 })
        await leases.run('k', async (lease) => {
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10_000)
          lease.assertHeld()
          const other = await open()
          console.log(lease.remainingMs <= 6_000, await other.tryAcquire('k'))
          await other.close()
        })
        await leases.close()`
      const start = (url: string) => outputOf(project.program(cli, runtime, source, storeEnv(url, 'standby')))
      for (const output of await Promise.all([STORES.Redis, 'sqlite:leases.db'].map(start)))
        assert.equal(output, 'true null\n')
    })

    isolatedTest(
      `${runtime.name}: a grant wakes a resting standby thread, although the loop is blocked`,
      async (cli) => {
        const source = `${CONNECT}
        const leases = await open({ ttlMs: 6_000 })
        await leases.run('k', () => {})
        await sleep(3_000)
        await leases.run('k', (lease) => {
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 7_000)
          console.log(lease.held)
        })
        await leases.close()`
        assert.equal(await outputOf(project.program(cli, runtime, source, storeEnv(STORES.Redis, 'rest'))), 'true\n')
      },
    )

    isolatedTest(`${runtime.name}: both threads use the application's authorities and later variables`, async (cli) => {
      const source = `${CONNECT}
        import tls from 'node:tls'
        tls.setDefaultCACertificates([${JSON.stringify(redis.ca)}])
        const all = [await open(), await open({ heartbeat: 'thread' })]
        const held = await Promise.all(all.map((leases, index) => leases.acquire('k' + index)))
        process.env.PGUSER = 'postgres'
        all.push(await connect('${STORES.table.replace('postgres@', '')}', { namespace: process.env.NAMESPACE }))
        held.push(await all[2].acquire('k'))
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 11_000)
        console.log(held.map((lease) => lease.held).join())
        await Promise.all(held.map((lease) => lease.release()))
        await Promise.all(all.map((leases) => leases.close()))`
      const { env } = storeEnv(redis.url({ tls: true }), 'inherited')
      const program = project.program(cli, runtime, source, { env: { ...env, PGUSER: 'nobody' } })
      assert.equal(await outputOf(program), 'true,true,true\n')
    })

    isolatedTest(`${runtime.name}: reentrant calls, and a leader that waits for its own resignation`, async (cli) => {
      const source = `${CONNECT}
        const leases = await open({ reentrant: true })
        await leases.run('k', async (outer) => {
          await sleep(1)
          await leases.run('k', (inner) => console.log('same lease: ' + (inner.fence === outer.fence)))
        })
        const election = leases.elect('leader', { drainMs: 5_000 }, async () => {
          await sleep(1)
          await election.stop()
          console.log('resigned')
        })
        await election.stopped
        await leases.close()`
      const output = await outputOf(project.program(cli, runtime, source, storeEnv(STORES.Redis, 'context')))
      assert.equal(output, 'same lease: true\nresigned\n')
    })

    isolatedTest(`${runtime.name}: work that throws aborts its signal, and calls no listener`, async (cli) => {
      const source = `${CONNECT}
        const leases = await open()
        ${FAILED_WORK}
        console.log(await failWork(leases))
        await leases.close()`
      const output = await outputOf(project.program(cli, runtime, source, storeEnv(STORES.Redis, 'failed')))
      assert.deepEqual(JSON.parse(output), FAILED_WORK_RESULT)
    })

    isolatedTest(`${runtime.name}: unfinished results, and a job that drains its own instance`, async (cli) => {
      const source = `${CONNECT}
        import { Readable, Writable } from 'node:stream'
        const leases = await open()
        const report = (call) => call.then(() => 'ok', (error) => error.code ?? error.name).then(console.log)
        const results = [
          () => [1].values().map(String),
          () => Readable.from([1]).map(String),
          () => Readable.from(['a']).pipe(new Writable({ write() {} })),
          () => new ReadableStream(),
          () => new Set([sleep(1).then(() => Promise.reject(new RangeError()))]),
        ]
        for (const [slot, work] of results.entries()) await report(leases.once('k', { slot: 'v' + slot }, work))
        const followUp = async () => {
          await sleep(1)
          await leases.run('k', { waitMs: 20_000 }, () => {})
        }
        await report(leases.run('k', () => [7, followUp()]))
        const draining = Promise.withResolvers()
        const outside = draining.promise.then(() => report(leases.run('order', () => {})))
        await report(leases.once('k', { slot: 'last' }, async () => {
          await leases.close({ drainMs: 20_000 })
          draining.resolve()
          await outside
          await new Promise((resolve) => setTimeout(() => resolve(leases.run('customer', () => {})), 1))
        }))
        await leases.close()`
      const output = await outputOf(project.program(cli, runtime, source, storeEnv(STORES.Redis, 'results')))
      const refusals = [...Array(4).fill('TypeError'), 'RangeError', 'ERR_LEASE_OWN_KEY']
      assert.deepEqual(output.trim().split('\n'), [...refusals, 'ERR_LEASE_CLOSED', 'ok'])
    })
  }
})
