/** `holdfast/nestjs` from the tarball, on real versions of NestJS. A sample has only the one in `tools/consumers`. */
import assert from 'node:assert/strict'
import { cpSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { cliFixture } from '../support/cli/fixture.js'
import { nestjsCases } from '../support/frameworks/nestjs-cases.js'
import { assertSharedAndDrained, unpack } from '../support/frameworks/project.js'
import { consumerTool, linkPackage, npm, pack, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { establishedRedis } from '../support/servers/redis.js'

const OTHER_VERSIONS = {
  10: ['common@10.4.22', 'core@10.4.22', 'platform-express@10.4.22', 'schedule@4.1.2'],
  11: ['common@11.2.14', 'core@11.2.14', 'platform-express@11.2.14', 'schedule@6.1.3'],
}

const cli = cliFixture()
const { tarball } = await pack(cli.directory)
const example = readFileSync(join(ROOT, 'examples/frameworks/nestjs.ts'), 'utf8')

for (const version of IS_SAMPLE ? [12] : [10, 11, 12]) {
  describe(`NestJS ${version}`, () => {
    const files = { 'package.json': '{}', 'main.cts': example, 'main.mts': example }
    const cwd = writeFiles(join(cli.directory, `nestjs-${version}`), files)

    before(async () => {
      const packages = OTHER_VERSIONS[version]?.map((name) => `@nestjs/${name}`)
      if (packages) return void (await npm(['install', '--ignore-scripts', tarball, ...packages], cwd))
      await unpack(tarball, cwd)
      symlinkSync(consumerTool('@nestjs'), join(cwd, 'node_modules/@nestjs'))
    })

    test('a CommonJS and an ESM replica run each planned time once, and finish a job at shutdown', async (t) => {
      const redis = await establishedRedis()
      t.after(() => redis.end())
      linkPackage(cwd, '@types/node')
      cpSync(join(ROOT, 'examples/frameworks/tsconfig.json'), join(cwd, 'tsconfig.json'))
      await run(process.execPath, [join(ROOT, 'node_modules/typescript/bin/tsc'), '--emitDecoratorMetadata'], cwd)
      // The flag selects the CommonJS build, as Jest does. NestJS 12 has none.
      const commonJs = version < 12 ? ['--no-experimental-require-module', 'main.cjs'] : ['main.cjs']
      const env = { LOCK_URL: redis.url() }
      const replicas = [commonJs, ['main.mjs']].map((args) => cli.spawn(process.execPath, args, { cwd, env }))
      await Promise.all(replicas.map((replica) => replica.waitForOutput(/^ready/m)))
      await assertSharedAndDrained(replicas, redis.url())
      for (const replica of replicas) assert.doesNotMatch(replica.stdout(), /enableShutdownHooks|does nothing/)
      const wrong = { LOCK_URL: redis.url({ username: 'nobody', password: 'wrong' }) }
      const { code, stdout, stderr } = await cli.spawn(process.execPath, ['main.mjs'], { cwd, env: wrong }).ended
      assert.equal(code, 1)
      assert.match(stdout + stderr, /check the username and password/)
    })

    test('the decorator warns if the module is not imported', async () => {
      const code = `
        require('holdfast/nestjs').DistributedCron('@daily', { name: 'a' })({}, 'send', { value() {} })
        process.stdin.resume()`
      const program = cli.spawn(process.execPath, ['-e', code], { cwd, stdin: 'open' })
      await program.waitForOutput(/send\(\) does nothing until .* HoldfastModule\.forRoot/)
    })

    nestjsCases(cwd)
  })
}
