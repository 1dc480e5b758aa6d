/** When the standby thread starts and ends, and what the warning says where there is none. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-standby-'))
after(() => rmSync(directory, { recursive: true, force: true }))
const bundled = (path: string) => new URL(`../../../bundle/${path}`, import.meta.url)

function fileWith(name: string, text: string): string {
  writeFileSync(join(directory, name), text)
  return join(directory, name)
}

async function node(args: string[], more = {}): Promise<string> {
  const env = { ...process.env, HOLDFAST_TTL_WARNINGS: '1', ...more }
  return (await promisify(execFile)(process.execPath, args, { cwd: directory, env, timeout: 120_000 })).stdout.trim()
}

let programs = 0
const program = (body: string): string =>
  fileWith(
    `program-${++programs}.mjs`,
    `import { once } from 'node:events'
    import { connect } from '${bundled('lib/connect.js')}'
    const threads = []
    process.on('worker', (worker) => threads.push(worker))
    const url = 'sqlite:leases-${programs}.db'
    const block = (ms) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
    const onWarning = ({ code, message }) => code === 'HOLDFAST_LONG_PAUSE' && console.log(message)
    /** The thread does not keep the process running. */
    async function end(thread) {
      const timer = setInterval(() => {}, 1000)
      if (thread.threadId !== -1) await new Promise((resolve) => thread.on('exit', resolve))
      clearInterval(timer)
    }
    ${body}`,
  )
const outputOf = (body: string, env = {}) => node([program(body)], env)

describe('the standby thread', { concurrency: 4 }, () => {
  test('one thread serves a connect() for each request, ends by itself, and starts again', async () => {
    const output = await outputOf(`
      const request = async (work) => {
        const leases = await connect(url, { ttlMs: 5000 })
        await leases.run('k', work).finally(() => leases.close())
      }
      // A stall of the machine between two requests may end the thread.
      let stalls = 0
      for (let count = 0; count < 30; count++) {
        const from = performance.now()
        await request(() => {})
        if (performance.now() - from > 900) stalls++
      }
      await new Promise(setImmediate)
      const started = threads.length
      await end(threads.at(-1))
      await request(() => block(6000))
      await new Promise(setImmediate)
      console.log(started >= 1 && started <= 1 + stalls, threads.length - started)`)
    assert.equal(output, 'true 1')
  })

  test('a grant wakes a resting thread, and so does close()', async () => {
    const output = await outputOf(`
      const rest = () => new Promise((resolve) => setTimeout(resolve, 2000))
      const leases = await connect(url, { ttlMs: 5000 })
      await leases.run('k', () => {})
      await rest()
      await leases.run('k', () => block(6000))
      await rest()
      await leases.close()
      const closedAt = performance.now()
      await end(threads[0])
      console.log(threads.length, performance.now() - closedAt < 60000)`)
    assert.equal(output, '1 true')
  })

  test('none starts before a lease with a heartbeat, and it does not keep the process alive', async () => {
    const output = await outputOf(`
      const count = async () => (await new Promise(setImmediate), console.log(threads.length))
      const leases = await connect(url, { ttlMs: 600000 })
      await leases.acquire('unrenewed', { heartbeat: false })
      await (await connect(url, { heartbeat: 'event-loop' })).acquire('opted out')
      await count()
      await leases.acquire('never released')
      await count()`)
    assert.equal(output, '0\n1')
  })

  test('it does not run preloaded code again, and the CLI starts none', async () => {
    const log = join(directory, 'preloads')
    const preload = fileWith(
      'preload.cjs',
      `const note = (text) => require('node:fs').appendFileSync(${JSON.stringify(log)}, text)
      note('loaded ')
      process.on('worker', () => note('thread '))`,
    )
    const body = `await (await connect(url, { ttlMs: 5000 })).run('k', () => block(6000))`
    await outputOf(body, { NODE_OPTIONS: `--require ${JSON.stringify(preload)}` })
    assert.equal(readFileSync(log, 'utf8'), 'loaded thread ')
    if (process.platform === 'win32') return
    rmSync(log)
    const cli = fileURLToPath(bundled('cli/main.js'))
    await node(['--require', preload, cli, 'run', '--store', 'sqlite:cli.db', 'k', '--', 'true'])
    assert.match(readFileSync(log, 'utf8'), /^(?:loaded )+$/)
  })

  test('it sees the environment variables that were set after its start', async () => {
    const workerFile = fileWith(
      'reads-variable.mjs',
      `import { parentPort } from 'node:worker_threads'
      parentPort.once('message', () => parentPort.postMessage(process.env.PGPASSWORD))`,
    )
    const body = `
      const leases = await connect(url, { ttlMs: 60000, workerFile: ${JSON.stringify(workerFile)} })
      await leases.run('k', async () => {
        await new Promise(setImmediate)
        process.env.PGPASSWORD = 'rotated'
        threads[0].postMessage('read')
        console.log(...(await once(threads[0], 'message')))
      })`
    assert.equal(await outputOf(body, { PGPASSWORD: 'first', NODE_OPTIONS: '--max-old-space-size=512' }), 'rotated')
  })

  test('the process exits normally while a heartbeat thread writes to its SQLite file', async () => {
    const output = await outputOf(`
      const leases = await connect(url, { heartbeat: 'thread' })
      await leases.run('k', () => {})
      const calls = Array.from({ length: 500 }, (_, index) => leases.run('k' + index, () => {}))
      await Promise.race(calls)
      process.on('exit', () => console.log('exited'))
      process.exit()`)
    assert.equal(output, 'exited')
  })

  const BLOCK = `await leases.run('k', () => block(2500)).catch((error) => console.log(error.reason))`

  test('if it fails, leases are renewed as usual, and the warning gives the cause', async () => {
    const workerFile = JSON.stringify(fileWith('fails.cjs', "throw new Error('no such setting')"))
    const output = await outputOf(`
      const leases = await connect(url, { ttlMs: 2000, onWarning, workerFile: ${workerFile} })
      await leases.run('k', { ttlMs: 20000 }, async (lease) => {
        await new Promise(setImmediate)
        await end(threads[0])
        await lease.renew()
      })
      ${BLOCK}
      console.log(threads.length)`)
    assert.match(output, /No standby thread .* it failed \(no such setting\); the workerFile must call.*\nexpired\n1$/)
  })

  test("with the application's own store, the warning recommends connect()", async () => {
    const output = await outputOf(`
      const { createLeases } = await import('${bundled('lib/index.js')}')
      const { sqliteStore } = await import('${bundled('lib/sqlite.js')}')
      const leases = createLeases(sqliteStore({ path: 'own.db' }), { ttlMs: 2000, onWarning })
      ${BLOCK}`)
    assert.match(output, /No standby thread .* only connect\(url\) can open a second connection\. Use that.*\nexpired$/)
  })

  test('under ulimit -v, none starts, and the process goes on', { skip: process.platform !== 'linux' }, async () => {
    const status = await outputOf(`
      await (await connect(url, { heartbeat: 'event-loop' })).run('k', () => {})
      console.log(process.getBuiltinModule('node:fs').readFileSync('/proc/self/status', 'latin1'))`)
    const limitKb = Number(/VmSize:\s+(\d+)/.exec(status)[1]) + 300_000
    const file = program(`const leases = await connect(url, { ttlMs: 2000, onWarning }); ${BLOCK}`)
    const script = `ulimit -v ${limitKb}; HOLDFAST_TTL_WARNINGS=1 exec "$0" "$1"`
    const { stdout } = await promisify(execFile)('sh', ['-c', script, process.execPath, file], { cwd: directory })
    assert.match(stdout, /No standby thread .* ulimit -v leaves less than 2 GB.*\nexpired\n$/)
  })

  test('without the permission for workers, the warning names the flag', async () => {
    const file = program(`const leases = await connect(url, { ttlMs: 2000, onWarning }); ${BLOCK}`)
    const output = await node(['--permission', '--allow-fs-read=*', '--allow-fs-write=*', file])
    assert.match(output, /No standby thread .* it could not start .*; pass --allow-worker.*\nexpired$/)
  })
})
