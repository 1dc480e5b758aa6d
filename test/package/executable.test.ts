/** Builds the single executable, and uses a copy in an empty directory, with no Node.js on the `PATH`. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  copyFileSync,
  cpSync,
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { inspectNode } from '../../scripts/executable/tools.js'
import { alive, CliFixture, eventually, MAIN, type Options, pidsIn } from '../support/cli/fixture.js'
import { assertExclusion } from '../support/cli/many-commands.js'
import { assertNoOverlap, runRound } from '../support/cli/run-losses.js'
import { assertIncidentsAnswered, stageIncidents } from '../support/dashboard/incidents.js'
import { launchBrowser } from '../support/host/browser.js'
import { manifest, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'
import { etcdCluster } from '../support/servers/etcd.js'
import { kubernetesServer } from '../support/servers/kubernetes.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { mongodbServer } from '../support/servers/mongodb.js'
import { postgresServer } from '../support/servers/postgres.js'
import { redisServer } from '../support/servers/redis.js'
import { zookeeperServer } from '../support/servers/zookeeper.js'

class ExecutableFixture extends CliFixture {
  readonly file = join(this.directory, 'empty/holdfast')

  override env(more: NodeJS.ProcessEnv = {}) {
    return super.env({ PATH: join(this.directory, 'bin'), ...more })
  }

  override start(args: readonly string[], options: Options = {}) {
    return this.spawn(this.file, args, options)
  }

  startPackage(args: readonly string[], options: Options = {}) {
    return this.spawn(process.execPath, [MAIN, ...args], options)
  }
}

const cli = new ExecutableFixture()
after(() => cli.end())
const output = join(cli.directory, 'output')
const build = (...args: string[]) =>
  run(process.execPath, ['dist/scripts/build-executable.js', '--output', output, ...args], ROOT)
// Not every installation of Node.js has its licence, so the test makes one with the layout of a system package.
const NODE_LICENSE = 'Node.js is licensed for use as this test says.'
const installation = writeFiles(join(cli.directory, 'usr'), { 'share/doc/nodejs/LICENSE': NODE_LICENSE })
cpSync(process.execPath, join(installation, 'bin/node'))
await build('--node', join(installation, 'bin/node'))
for (const name of ['empty', 'bin']) mkdirSync(join(cli.directory, name))
copyFileSync(join(output, 'holdfast'), cli.file)
for (const name of ['sh', 'cat', 'date', 'env', 'setsid', 'sleep', 'true'])
  symlinkSync(`/bin/${name}`, join(cli.directory, 'bin', name))
const python = execFileSync('python3', ['-c', 'import sys; print(sys.executable)'], { encoding: 'utf8' })
symlinkSync(python.trim(), join(cli.directory, 'bin/python3'))

async function succeed(args: readonly string[], options: Options = {}): Promise<string> {
  const { code, stdout, stderr } = await cli.run(args, options)
  assert.equal(code, 0, stderr)
  return stdout
}

describe('the build', () => {
  test('writes a checksum, and the licences that the executable prints', async () => {
    assert.deepEqual(readdirSync(output).sort(), ['LICENSES.txt', 'holdfast', 'holdfast.sha256'])
    await run('sha256sum', ['--check', 'holdfast.sha256'], output)
    const licenses = await succeed(['--licenses'])
    assert.equal(licenses, readFileSync(join(output, 'LICENSES.txt'), 'utf8'))
    for (const name of ['holdfast', 'Node.js', 'croner', 'ioredis', 'pg', 'mysql2', 'mongodb', 'bson'])
      assert.ok(licenses.includes(`==== ${name} `), name)
    assert.ok(licenses.includes(NODE_LICENSE))
  })

  test('links to the licence of a Node.js that lacks it, and warns', async (t) => {
    rmSync(join(installation, 'share'), { recursive: true })
    const warn = t.mock.method(console, 'error', () => {})
    assert.ok(inspectNode(join(installation, 'bin/node')).license.includes(`/${process.version}/LICENSE`))
    assert.match(warn.mock.calls[0].arguments[0], /only links to it/)
  })

  test('refuses a Node.js that needs shared libraries', async () => {
    await assert.rejects(build('--node', join(toolchainBin('node26'), 'node')), /libnode.*another machine.*--node/)
  })
})

test("Node.js's own flags are arguments like any other", async () => {
  assert.equal(await succeed(['--version']), `${manifest.version}\n`)
  assert.match(await succeed(['--help']), /^holdfast: /)
  for (const flag of ['-e', '--inspect', '--v8-options', '--node-options=--version'])
    assert.equal((await cli.run([flag, '0'])).code, 64, flag)
  const args = ['--version', '--env-file=none', '--run', '--watchdog-main']
  assert.equal(await succeed(['run', 'k', '--', 'sh', '-c', 'echo "$@"', 'sh', ...args]), `${args.join(' ')}\n`)
})

test('variables for Node.js reach the command unchanged, and affect neither holdfast nor its watchdog', async () => {
  const env = {
    NODE_OPTIONS: '--require ./missing.js --no-such-flag --max-old-space-size=1',
    NODE_PATH: '/missing',
    NODE_ENV: 'production',
    NODE_NO_WARNINGS: '0',
    NODE_PRESERVE_SYMLINKS: '1',
    NODE_COMPILE_CACHE: join(cli.directory, 'compiled'),
    NODE_V8_COVERAGE: join(cli.directory, 'coverage'),
    NODE_EXTRA_CA_CERTS: '/dev/null',
    UV_THREADPOOL_SIZE: '1',
  }
  const holder = cli.start(['run', 'variables', '-c', 'env; echo pid $$; exec sleep 300'], { env })
  const [, pid] = await holder.waitForOutput(/^pid (\d+)$/m)
  for (const [name, value] of Object.entries(env)) assert.ok(holder.stdout().includes(`${name}=${value}\n`), name)
  holder.process.kill('SIGKILL')
  assert.match((await holder.ended).stderr, /^holdfast: [^\n]*exited unexpectedly; sent SIGKILL[^\n]*\n$/)
  assert.ok(!alive(Number(pid)))
})

test('its dashboard answers the five incidents', async (t) => {
  const { store, end } = await stageIncidents()
  t.after(end)
  const browser = await launchBrowser()
  t.after(() => browser.close())
  const dashboard = cli.start(['dashboard', '--listen', '0', '--store', store])
  t.after(() => dashboard.process.kill())
  const [url] = await dashboard.waitForOutput(/http:\S+\d\//)
  await assertIncidentsAnswered(await browser.newPage(), url)
})

describe('the command is dead before the next holder starts', () => {
  for (const loss of ['kill', 'stop', 'watchdog', 'both', 'backup'] as const)
    test(loss, async () => assertNoOverlap(loss, await runRound(cli, loss, '4s', 0)))

  test('with many commands', () => assertExclusion(cli, `sqlite:${cli.db}`, 12, 'holdfast and the watchdog are killed'))

  test('control: not if both watchdogs are killed too', async () => {
    const round = await runRound(cli, 'all', '4s', 0)
    assert.throws(() => assertNoOverlap('all', round))
  })
})

const withServer = (start, urlsOf) => async (t) => {
  const server = await start()
  t.after(() => server.end())
  return urlsOf(server)
}
const sqlUrls = (url: string) => [`${url}?locks=session&trust-restart=yes`, `${url}?locks=table`]
const STORES = {
  SQLite: async () => [`sqlite:${cli.db}`],
  Redis: withServer(redisServer, (server) => [`${server.url()}?trust-restart=yes`]),
  PostgreSQL: withServer(postgresServer, (server) => sqlUrls(server.url())),
  MySQL: withServer(mariadbServer, ({ port }) => sqlUrls(`mysql://root@127.0.0.1:${port}/test`)),
  MongoDB: withServer(mongodbServer, (server) => [server.url()]),
  etcd: withServer(etcdCluster, ({ port }) => [`etcd://127.0.0.1:${port}`]),
  ZooKeeper: withServer(zookeeperServer, ({ port }) => [`zookeeper://127.0.0.1:${port}`]),
  Kubernetes: withServer(kubernetesServer, (server) => [server.url()]),
}

for (const [name, open] of Object.entries(STORES)) {
  test(`on ${name}, it and the npm package exclude each other`, async (t) => {
    const programs = [cli.start.bind(cli), cli.startPackage.bind(cli)]
    for (const HOLDFAST_STORE of await open(t)) {
      const env = { HOLDFAST_STORE }
      const fences: bigint[] = []
      for (const [first, second] of [programs, programs.toReversed()]) {
        const holder = first(['run', 'shared', '-c', 'echo fence $HOLDFAST_FENCE; cat'], { env, stdin: 'open' })
        fences.push(BigInt((await holder.waitForOutput(/fence (\d+)\n/))[1]))
        const refused = await second(['run', '-n', 'shared', '--', 'true'], { env }).ended
        assert.equal(refused.code, 75, refused.stderr)
        holder.process.stdin.end()
        assert.equal((await holder.ended).code, 0, holder.stderr())
      }
      assert.ok(fences[1] > fences[0])
    }
  })
}

test('it runs a crontab, and a kill ends the running job', async () => {
  const lines = ['# name: short', '* * * * * * echo tick', '# name: long', '* * * * * * echo pid $$ > long; sleep 300']
  writeFileSync(join(cli.directory, 'crontab'), `${lines.join('\n')}\n`)
  const cron = cli.start(['cron', '--file', 'crontab'])
  await cron.waitForOutput(/tick.*tick/s)
  const long = join(cli.directory, 'long')
  await eventually('the job has started', () => existsSync(long) && pidsIn(readFileSync(long, 'utf8')).length > 0)
  const [pid] = pidsIn(readFileSync(long, 'utf8'))
  cli.track(pid)
  assert.match(await succeed(['jobs']), /short/)
  cron.process.kill('SIGKILL')
  await eventually('the job is dead', () => !alive(pid))
})

for (const change of ['deleted', 'replaced by another program']) {
  test(`cron still has a watchdog after the executable is ${change}`, async () => {
    const file = join(cli.directory, change)
    const ready = `${file}.ready`
    linkSync(cli.file, file)
    const job = ['sh', '-c', 'if [ -e "$0" ]; then echo pid $$; exec sleep 300; fi; echo early', ready]
    const store = `sqlite:${file}.db`
    const cron = cli.spawn(file, ['cron', '--store', store, '--ttl', '4s', 'k', '* * * * * *', '--', ...job])
    await cron.waitForOutput(/early/)
    rmSync(file)
    if (change !== 'deleted') writeFileSync(file, '#!/bin/sh\nexit 1\n', { mode: 0o755 })
    // The watchdog of the second run from now starts after the change.
    const runs = cron.stdout().split('early').length + 1
    await cron.waitForOutput(new RegExp(`(?:early\n){${runs}}`))
    writeFileSync(ready, '')
    const [, pid] = await cron.waitForOutput(/^pid (\d+)$/m)
    cron.process.kill('SIGSTOP')
    await eventually('the job is dead', () => !alive(Number(pid)))
    cron.process.kill('SIGKILL')
    assert.doesNotMatch(cron.stderr(), /could not start the watchdog/)
  })
}

test('simulate and tune work', async () => {
  assert.match(await succeed(['simulate', '--seeds', '2']), /No violation in 4 schedules/)
  const command = [process.execPath, '-e', 'setTimeout(() => {}, 1000)']
  const report = await succeed(['tune', '--json', '--duration', '1m', '--', ...command])
  assert.match(report, /"processes": ?1\b/)
})

test('what is left out says how to get it', async () => {
  writeFileSync(join(cli.directory, 'kubeconfig'), '')
  for (const [args, code, advice] of [
    [['torture', '--launch', 'sqlite'], 64, /torture; .*npm install --global/],
    [['ls', '--store', 'dynamodb://leases?endpoint=http://127.0.0.1:1'], 69, /npm install .*@aws-sdk\/client-dynamodb/],
    [['ls', '--store', 'kubernetes://n?kubeconfig=kubeconfig'], 69, /npm install .*@kubernetes\/client-node/],
  ] as const) {
    const result = await cli.run(args)
    assert.match(result.stderr, /single executable does not include/)
    assert.match(result.stderr, advice)
    assert.equal(result.code, code)
  }
})

test("MongoDB logins work, and the driver's optional packages say how to get them", async (t) => {
  const server = await mongodbServer()
  t.after(() => server.end())
  await server.member.command({ createUser: 'app', pwd: 'sécret', roles: ['root'] })
  const url = `mongodb://app:s%C3%A9cret@127.0.0.1:${server.port}/app?authSource=admin`
  await succeed(['run', '--store', `${url}&compressors=zstd`, 'k', '--', 'true'])
  for (const [query, name] of [
    ['compressors=snappy', 'snappy'],
    [`proxyHost=127.0.0.1&proxyPort=${server.port}`, 'socks'],
  ]) {
    const { code, stderr } = await cli.run(['run', '-n', '--store', `${url}&${query}`, 'k', '--', 'true'])
    assert.match(stderr, new RegExp(`single executable does not include.*npm install .* mongodb ${name}"`))
    assert.equal(code, 69)
  }
})

test('variables that the drivers read affect only the command', async (t) => {
  for (const [open, name, value] of [
    [STORES.PostgreSQL, 'NODE_PG_FORCE_NATIVE', '1'],
    [STORES.Redis, 'DEBUG', ''],
  ] as const) {
    const [HOLDFAST_STORE] = await open(t)
    const variables = await succeed(['run', 'k', '--', 'env'], { env: { HOLDFAST_STORE, [name]: value } })
    assert.ok(variables.split('\n').includes(`${name}=${value}`), name)
  }
})

test('it trusts the authorities in NODE_EXTRA_CA_CERTS', async (t) => {
  const server = await redisServer({ tls: true })
  t.after(() => server.end())
  const args = ['run', '-n', '--store', `rediss://localhost:${server.tlsPort}?trust-restart=yes`, 'k', '--', 'true']
  assert.match((await cli.run(args)).stderr, /certificate/)
  writeFileSync(join(cli.directory, 'ca.crt'), server.ca)
  await succeed(args, { env: { NODE_EXTRA_CA_CERTS: 'ca.crt' } })
})

test('it loads no driver from the disk', async (t) => {
  const [url] = await STORES.Redis(t)
  const modules = join(cli.directory, 'empty/node_modules')
  writeFiles(join(modules, 'ioredis'), { 'package.json': '{ "version": "9.0.0" }', 'index.js': 'process.exit(9)' })
  await succeed(['run', '--store', url, 'k', '--', 'true'], { env: { NODE_PATH: modules } })
})
