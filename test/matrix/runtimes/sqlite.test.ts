/** Bun and Deno beside Node.js on one lease file. Their own clocks start with each process, so age matters. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { previous } from '../../compat/versions.js'
import { type CliFixture, isolatedTest } from '../../support/cli/fixture.js'
import { until } from '../../support/waiting/until.js'
import { BUN, DENO, LIMITED_DENO, NODE, Project, type Runtime } from './project.js'

const current = new Project()
const released = new Project(previous.root)

const TTL_MS = 4_000

const CONTENDER = `
  import { createInterface } from 'node:readline'
  import { createLeases } from 'holdfast'
  import { sqliteStore } from 'holdfast/sqlite'
  const leases = createLeases(sqliteStore({ path: './leases.db' }))
  const held = []
  console.log('ready')
  for await (const line of createInterface({ input: process.stdin })) {
    const [id, key, options] = JSON.parse(line)
    const lease = key && (await leases.tryAcquire(key, options))
    if (lease) held.push(lease)
    console.log(id + ':' + (key ? Boolean(lease) : held.every((each) => each.held)))
  }`

async function contender(cli: CliFixture, project: Project, runtime: Runtime) {
  const running = project.program(cli, runtime, CONTENDER, { stdin: 'open' })
  await running.waitForOutput(/ready/)
  let requests = 0
  const ask = async (key: string | null, options = {}) => {
    const id = ++requests
    running.process.stdin?.write(`${JSON.stringify([id, key, { ttlMs: TTL_MS, ...options }])}\n`)
    return (await running.waitForOutput(new RegExp(`^${id}:(\\w+)\\n`, 'm')))[1] === 'true'
  }
  const kill = async () => {
    running.process.kill('SIGKILL')
    await running.exited
  }
  return { take: ask, holdsAll: () => ask(null), kill }
}

describe('SQLite', { concurrency: 3 }, () => {
  for (const runtime of [BUN, DENO, LIMITED_DENO]) {
    isolatedTest(
      `${runtime.name}: processes of any age, Node.js and the previous release exclude each other`,
      async (cli) => {
        const old = await contender(cli, current, runtime)
        await sleep(TTL_MS + 500)
        const all = Object.entries({
          old,
          young: await contender(cli, current, runtime),
          node: await contender(cli, current, NODE),
          releasedNode: await contender(cli, released, NODE),
        })
        for (const [name, each] of all) assert.ok(await each.take(name))
        for (const end = performance.now() + 1.5 * TTL_MS; performance.now() < end; await sleep(300)) {
          for (const [holder] of all)
            for (const [name, each] of all) assert.equal(await each.take(holder), false, `${name} took from ${holder}`)
        }
        for (const [name, each] of all) assert.ok(await each.holdsAll(), name)
      },
    )

    isolatedTest(`${runtime.name}: an abandoned lease lasts its TTL, and then ends for a new process`, async (cli) => {
      const holder = await contender(cli, current, runtime)
      const node = await contender(cli, current, NODE)
      const startedAt = performance.now()
      for (const key of ['a', 'b']) assert.ok(await holder.take(key, { life: 'outlives-process', heartbeat: false }))
      await holder.kill()
      await until('Node.js takes over', () => node.take('a'))
      assert.ok(performance.now() - startedAt >= TTL_MS)
      await sleep(2_200)
      assert.ok(await (await contender(cli, current, runtime)).take('b'))
    })
  }

  for (const runtime of [BUN, DENO]) {
    isolatedTest(`${runtime.name}: the death of a holder is detected in both directions`, async (cli) => {
      const first = await contender(cli, current, NODE)
      const second = await contender(cli, current, runtime)
      const third = await contender(cli, released, NODE)
      const options = { ttlMs: 600_000 }
      assert.ok(await first.take('k', options))
      await first.kill()
      assert.ok(await second.take('k', options))
      await second.kill()
      assert.ok(await third.take('k', options))
    })

    isolatedTest(
      `${runtime.name}: a process of the previous release and current processes exclude each other`,
      async (cli) => {
        const old = await contender(cli, released, runtime)
        const others = [await contender(cli, current, NODE), await contender(cli, current, runtime)]
        assert.ok(await old.take('old'))
        for (const [index, each] of others.entries()) assert.ok(await each.take(`current ${index}`))
        for (const end = performance.now() + 1.5 * TTL_MS; performance.now() < end; await sleep(300)) {
          for (const [index, each] of others.entries()) {
            assert.equal(await each.take('old'), false)
            assert.equal(await old.take(`current ${index}`), false)
          }
        }
        assert.ok(await old.holdsAll())
        assert.ok(await old.take('expiring', { heartbeat: false, ttlMs: 500 }))
        await until('the lease expires', async () => (await others[0]?.take('expiring')) === true)
      },
    )
  }
})
