/** Installs into empty directories. Set HOLDFAST_TEST_ALL_INSTALLS=1 to cover every combination. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { basename, delimiter, dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { cliFixture } from '../support/cli/fixture.js'
import { npm, pack, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'
import { establishedRedis, type RedisServer } from '../support/servers/redis.js'

const NODES = ['current', 'node26'] as const
const DEFAULT_INSTALLS = ['tarball-local-node26', 'tarball-global-current', 'git-local-node26', 'git-global-current']

const cli = cliFixture()
const sources = { tarball: '', git: '' }
let redis: RedisServer

/** Commits the working tree to a new repository, so that uncommitted changes are tested too. */
async function createRepository(): Promise<string> {
  const repository = join(cli.directory, 'repository')
  const isSource = (path: string) =>
    !/^(?:\.git|node_modules|dist|torture-results)$|\.(?:tgz|log)$/.test(basename(path))
  for (const name of readdirSync(ROOT).filter(isSource))
    cpSync(join(ROOT, name), join(repository, name), { recursive: true, filter: isSource })
  const config = ['user.name=test', 'user.email=test@example.com', 'commit.gpgsign=false'].flatMap((each) => [
    '-c',
    each,
  ])
  for (const args of [['init'], ['add', '.'], ['commit', '-qm', 'Test']])
    await run('git', [...config, ...args], repository)
  return `git+file://${repository}`
}

before(async () => {
  redis = await establishedRedis()
  sources.tarball = (await pack(cli.directory)).tarball
  sources.git = await createRepository()
})
after(() => redis.end())

const pathFor = (node: (typeof NODES)[number]): string =>
  (node === 'current' ? dirname(process.execPath) : toolchainBin(node)) + delimiter + process.env.PATH

async function assertTakeTurns(holdfast: string, cwd: string, env: NodeJS.ProcessEnv): Promise<void> {
  writeFiles(cwd, { log: '' })
  const args = ['run', '--ttl', '30s', '--wait', '2m', 'k', '--', 'sh', '-c']
  const first = cli.spawn(holdfast, [...args, 'echo started; read line; echo first >> log'], {
    cwd,
    env,
    stdin: 'open',
  })
  await first.waitForOutput(/^started$/m)
  const second = cli.spawn(holdfast, [...args, 'echo second >> log'], { cwd, env })
  await second.waitForOutput(/waiting/i)
  first.process.stdin?.end('\n')
  for (const { code, stderr } of [await first.ended, await second.ended]) assert.equal(code, 0, stderr)
  assert.equal(readFileSync(join(cwd, 'log'), 'utf8'), 'first\nsecond\n')
}

for (const source of ['tarball', 'git'] as const) {
  for (const scope of ['local', 'global']) {
    for (const node of NODES) {
      const name = `${source}-${scope}-${node}`
      if (!process.env.HOLDFAST_TEST_ALL_INSTALLS && !DEFAULT_INSTALLS.includes(name)) continue
      test(`${name}: installs without a compiler, and competing commands take turns`, async () => {
        const cwd = writeFiles(join(cli.directory, name), { 'package.json': '{}' })
        const PATH = pathFor(node)
        const where = scope === 'global' ? ['--global', '--prefix', cwd] : []
        await npm(['install', ...where, sources[source]], cwd, { PATH, CC: 'false', CXX: 'false' })
        const holdfast = join(cwd, scope === 'global' ? 'bin' : 'node_modules/.bin', 'holdfast')
        for (const each of NODES) {
          const env = { PATH: pathFor(each) }
          const { code, stdout, stderr } = await cli.spawn(holdfast, ['run', 'k', '--', 'echo', 'hi'], { env }).ended
          assert.deepEqual([each, code, stdout, stderr], [each, 0, 'hi\n', ''])
        }
        await assertTakeTurns(holdfast, cwd, { PATH })
        await assertTakeTurns(holdfast, cwd, { PATH, HOLDFAST_STORE: redis.url() })
      })
    }
  }
}
