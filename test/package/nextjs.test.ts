/** Builds and runs `examples/nextjs` with the tarball. */
import assert from 'node:assert/strict'
import { cpSync, existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { freePort } from '../../lab/torture/servers/ports.js'
import { connect } from '../../src/connect/index.js'
import { cliFixture } from '../support/cli/fixture.js'
import { assertSharedAndDrained, unpack } from '../support/frameworks/project.js'
import { consumerTool, pack, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { example, exampleFile } from '../support/repository/manual.js'
import { establishedRedis } from '../support/servers/redis.js'
import { until } from '../support/waiting/until.js'

const cli = cliFixture()
const source = writeFiles(join(cli.directory, 'source'), { 'package.json': '{}' })
/** Outside the project, so that the server finds only the packages that were traced. */
const deployed = join(cli.directory, 'deployed')
const NEXT = join(source, 'node_modules/next/dist/bin/next')
const NO_TELEMETRY = { NEXT_TELEMETRY_DISABLED: '1' }
const redis = await establishedRedis()

/** Next.js does not follow a link out of the project. */
function copyPackage(from: string, name: string): void {
  const target = join(source, 'node_modules', name)
  if (existsSync(target) || !existsSync(join(from, name)) || name === 'sharp') return
  cpSync(join(from, name), target, { recursive: true, dereference: true, filter: (path) => !path.endsWith('.map') })
  const { dependencies, optionalDependencies } = JSON.parse(readFileSync(join(target, 'package.json'), 'utf8'))
  for (const each of Object.keys({ ...dependencies, ...optionalDependencies })) copyPackage(from, each)
}

async function build(...flags: string[]): Promise<void> {
  const { stdout, stderr } = await run(process.execPath, [NEXT, 'build', ...flags], source, NO_TELEMETRY)
  assert.doesNotMatch(stdout + stderr, /warning/i)
  rmSync(deployed, { recursive: true, force: true })
  renameSync(join(source, '.next/standalone'), deployed)
}

async function serve(more = {}, args = ['server.js'], cwd = deployed) {
  const PORT = String(await freePort())
  const env = { ...NO_TELEMETRY, PORT, HOSTNAME: '127.0.0.1', LOCK_URL: redis.url(), ...more }
  const server = cli.spawn(process.execPath, args, { cwd, env })
  await server.waitForOutput(/Ready/)
  const post = (path: string) =>
    fetch(`http://127.0.0.1:${PORT}${path}`, { method: 'POST', headers: { connection: 'close' } })
  return { ...server, post }
}

function edit(path: string, from: string, to: string): void {
  const text = readFileSync(join(source, path), 'utf8')
  assert.ok(text.includes(from))
  writeFileSync(join(source, path), text.replace(from, to))
}

const SLOW_ROUTE = `
  import { setTimeout } from 'node:timers/promises'
  import { after } from 'next/server'
  import { getLeases } from '../../lib/leases.js'
  export async function POST() {
    const leases = await getLeases()
    console.log('requested')
    await new Promise((resolve) => process.once('SIGTERM', resolve))
    await setTimeout(1500)
    after(() => leases.run('after', () => setTimeout(200)).then(() => console.log('after the response')))
    return new Response(await leases.run('request', () => 'served'))
  }`

const BLOCKING_ROUTE = `
  import { execSync } from 'node:child_process'
  import { getLeases } from '../../lib/leases.js'
  export async function POST() {
    const leases = await getLeases()
    const work = () => void execSync('sleep 8')
    return new Response(await leases.run('blocking', { ttlMs: 6000 }, work).then(() => 'kept', (error) => error.reason))
  }`

before(async () => {
  cpSync(join(ROOT, 'examples/nextjs'), source, { recursive: true })
  // Next.js could ask the npm registry for advisories.
  edit('next.config.mjs', '{', '{ experimental: { agentUpgrade: false },')
  edit('lib/jobs.js', 'setTimeout(1_000', 'setTimeout(Number(process.env.JOB_MS ?? 1_000)')
  writeFiles(join(source, 'app/slow'), { 'route.js': SLOW_ROUTE })
  writeFiles(join(source, 'app/blocking'), { 'route.js': BLOCKING_ROUTE })
  for (const name of ['next', 'react', 'react-dom']) copyPackage(join(consumerTool(name), '..'), name)
  copyPackage(join(ROOT, 'node_modules'), 'ioredis')
  await unpack((await pack(cli.directory)).tarball, source)
  await build()
})
after(() => redis.end())

async function checkReplicas(): Promise<void> {
  await using leases = await connect(redis.url())
  await leases.clearHistory('report')
  const replicas = await Promise.all([serve(), serve()])
  for (const { post } of replicas) {
    assert.equal((await leases.run('checkout', () => post('/checkout'))).status, 409)
    assert.equal((await post('/checkout')).status, 204)
  }
  await assertSharedAndDrained(replicas, redis.url())
}

test('two standalone replicas run each planned time once, and finish a job at shutdown', checkReplicas)

async function checkBlocking(outcome = 'kept'): Promise<string> {
  const server = await serve({ HOLDFAST_TTL_WARNINGS: '1' })
  assert.equal(await (await server.post('/blocking')).text(), outcome)
  server.process.kill('SIGTERM')
  return (await server.ended).stderr
}

test('a route that blocks the event loop for longer than the TTL keeps its lease', async () => {
  await checkBlocking()
})

test('a request in flight at shutdown, and its after() callback, still get leases', async () => {
  const server = await serve()
  const response = server.post('/slow')
  await server.waitForOutput(/^requested/m)
  server.process.kill('SIGTERM')
  assert.equal(await (await response).text(), 'served')
  assert.match((await server.ended).stdout, /after the response/)
})

test('a job that outlasts the drain is aborted, and its key is released', async () => {
  const server = await serve({ DRAIN_MS: '0', JOB_MS: '30000' })
  await server.waitForOutput(/^start/m)
  server.process.kill('SIGTERM')
  assert.doesNotMatch((await server.ended).stdout, /^end/m)
  await using leases = await connect(redis.url())
  assert.equal(await leases.inspect('report'), null)
})

test('a server that starts while the store is down exits with 1, and works when it is restarted', async () => {
  const down = await serve({ LOCK_URL: `redis://127.0.0.1:${await freePort()}` })
  await down.waitForOutput(/could not be checked/)
  await until('the server exits', async () => down.process.exitCode !== null)
  assert.equal((await down.ended).code, 1)
  const restarted = await serve()
  assert.equal((await restarted.post('/checkout')).status, 204)
  await restarted.waitForOutput(/^end/m)
  restarted.process.kill('SIGTERM')
  await restarted.ended
})

test('the guide prints instrumentation.js as it is', () => {
  const withoutComments = (code: string) => code.replace(/^ *\/[/*].*\n/gm, '').trim()
  const file = exampleFile('examples/nextjs/instrumentation.js')
  assert.equal(withoutComments(example('guides/nextjs', 'Next.js', 'js', 1)), withoutComments(file))
})

test('in development, edits add no instance and no schedule', async () => {
  edit('lib/leases.js', 'connect(process', "console.log('connecting') ?? connect(process")
  edit('lib/leases.js', '  return ', "  console.log('version 0')\n  return ")
  const server = await serve({}, [NEXT, 'dev', '--hostname', '127.0.0.1'], source)
  try {
    for (const version of [1, 2, 3]) {
      edit('lib/leases.js', `version ${version - 1}`, `version ${version}`)
      for (let tries = 0; !server.stdout().includes(`version ${version}`); tries++) {
        assert.ok(tries < 30, 'the edit was not loaded')
        assert.equal((await server.post('/checkout')).status, 204)
      }
    }
    await server.waitForOutput(/version 3.*^start/ms)
  } finally {
    server.process.kill('SIGTERM')
  }
  const { stdout, stderr } = await server.ended
  assert.equal(stdout.match(/^connecting/gm).length, 1)
  assert.doesNotMatch(stderr, /already scheduled/)
})

test('the example also works with webpack', async () => {
  await build('--webpack')
  await checkReplicas()
  await checkBlocking()
})

test("without the example's settings it still works, and a block's warning says what to set", async () => {
  writeFiles(source, {
    'next.config.mjs': "export default { experimental: { agentUpgrade: false }, output: 'standalone' }",
  })
  await build()
  await checkReplicas()
  assert.match(
    await checkBlocking('expired'),
    /No standby thread .*serverExternalPackages: .*outputFileTracingIncludes/,
  )
})

test('if a traced build lacks the driver or the heartbeat thread, the advice works', async () => {
  edit('lib/leases.js', 'registerDrivers({ ioredis })', '')
  edit('lib/leases.js', "import * as ioredis from 'ioredis'", '')
  edit('lib/leases.js', 'LOCK_URL', 'LOCK_URL, { heartbeat: process.env.HEARTBEAT }')
  edit('next.config.mjs', '{', "{ serverExternalPackages: ['holdfast'],")
  await build()
  const environments = [{ HEARTBEAT: 'event-loop' }, { HEARTBEAT: 'thread' }]
  let advice = ''
  for (const env of environments) {
    const server = await serve(env)
    advice = (await server.waitForOutput(/serverExternalPackages: .*outputFileTracingIncludes: \{.*?\}/))[0]
  }
  edit('next.config.mjs', "serverExternalPackages: ['holdfast']", advice)
  await build()
  for (const env of environments) assert.equal((await (await serve(env)).post('/checkout')).status, 204)
})
