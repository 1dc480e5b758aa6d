/** Runs the recipes of the NestJS and production guides as they are written, with the real Sentry SDK. */
import assert from 'node:assert/strict'
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { transformSync } from 'esbuild'
import { cliFixture } from '../support/cli/fixture.js'
import { unpack } from '../support/frameworks/project.js'
import { consumerTool, pack, ROOT, writeFiles } from '../support/host/packaging.js'
import { codeBlocks } from '../support/repository/markdown.js'

const cli = cliFixture()
await unpack((await pack(cli.directory)).tarball, cli.directory)
for (const scope of ['@nestjs', '@sentry']) symlinkSync(consumerTool(scope), join(cli.directory, 'node_modules', scope))

const recipe = (page, text) =>
  codeBlocks(page, readFileSync(join(ROOT, 'docs/guides', page), 'utf8')).find(({ code }) => code.includes(text)).code

/** The transport prints each error instead of sending it. */
const init = (sdk) => `
  const Sentry = require('${sdk}')
  const send = async ([, items]) => {
    for (const [{ type }, { exception, tags = {} }] of items)
      if (type === 'event') console.log('event', exception.values[0].value, JSON.stringify(tags))
    return {}
  }
  Sentry.init({ dsn: 'http://key@127.0.0.1:1/1', transport: () => ({ send, flush: async () => true }) })`

async function eventsOf(name, sdk, code, last) {
  const { code: main } = transformSync(code, { loader: 'ts', format: 'cjs' })
  writeFiles(cli.directory, { [`${name}-init.cjs`]: init(sdk), [`${name}.cjs`]: main })
  const program = cli.spawn(process.execPath, ['--import', `./${name}-init.cjs`, `${name}.cjs`])
  for (const pattern of last) await program.waitForOutput(pattern)
  program.process.kill('SIGKILL')
  return [...(await program.ended).stdout.matchAll(/^event (.*)$/gm)].map(([, event]) => event)
}

/** Splits a recipe, so that its statements can go into a function. */
const parts = (code) => [code.match(/^import .*$/gm).join('\n'), code.replace(/^import .*$/gm, '')]

test('under NestJS, Sentry gets every error of @DistributedCron, as it does those of @Cron', async () => {
  const [imports, listener] = parts(recipe('nestjs.md', 'Sentry'))
  const code = `${imports}
    const [{ Module }, { NestFactory }] = [require('@nestjs/common'), require('@nestjs/core')]
    const { Cron, ScheduleModule } = require('@nestjs/schedule')
    const { DistributedCron, HoldfastModule } = require('holdfast/nestjs')
    const task = (name, decorator, work = (fail) => fail()) => {
      let runs = 0
      class Task {
        async run() { await work(() => { throw new Error(name + ' ' + ++runs) }) }
      }
      const descriptor = Object.getOwnPropertyDescriptor(Task.prototype, 'run')
      const decorators = [decorator('* * * * * *', { name })]
      Object.defineProperty(Task.prototype, 'run', Reflect.decorate(decorators, Task.prototype, 'run', descriptor))
      return Task
    }
    const tagging = () => Sentry.withIsolationScope(() => Sentry.setTag('tenant', 'a'))
    const providers = [task('theirs', Cron), task('ours', DistributedCron), task('tags', DistributedCron, tagging)]
    const store = require('holdfast/memory').memoryStore()
    const imports = [ScheduleModule.forRoot(), HoldfastModule.forRoot({ store })]
    const root = Reflect.decorate([Module({ imports, providers })], class {})
    NestFactory.create(root, { logger: false }).then((app) => {
      ${listener}
      return app.listen(0, '127.0.0.1')
    })`
  const events = await eventsOf('nest', '@sentry/nestjs', code, [/^event theirs 3/m, /^event ours 3/m])
  const first = (name) => events.filter((event) => event.startsWith(name)).slice(0, 3)
  assert.deepEqual(first('theirs'), ['theirs 1 {}', 'theirs 2 {}', 'theirs 3 {}'])
  assert.deepEqual(
    first('ours'),
    [1, 2, 3].map((run) => `ours ${run} {"job":"ours"}`),
  )
})

test('without a framework, Sentry gets each failed attempt and each lost lease', async () => {
  const [imports, listener] = parts(recipe('production.md', 'Sentry'))
  const code = `${imports}
    const leases = require('holdfast').createLeases(require('holdfast/memory').memoryStore())
    ${listener}
    const { schedule } = require('holdfast/cron')
    const options = { cron: '*/4 * * * * *', timeZone: 'UTC', onError() {} }
    schedule(leases, 'failing', { ...options, retries: 1 }, (_, run) => { throw new Error('attempt ' + run.attempt) })
    schedule(leases, 'hanging', { ...options, maxHoldMs: 100 }, () => new Promise(() => {}))`
  const events = await eventsOf('plain', '@sentry/node', code, [/^event attempt 2/m, /^event lost/m])
  assert.deepEqual([...new Set(events.map((event) => event.replace(/^lost .* \{/, 'lost {')))].sort(), [
    'attempt 1 {"job":"failing"}',
    'attempt 2 {"job":"failing"}',
    'lost {"job":"hanging"}',
  ])
})

test('a NestJS provider runs once for each release at startup, and then by a configured expression', async () => {
  const code = `${recipe('../../examples/recipes.md', 'onApplicationBootstrap')}
    const [{ Module }, { NestFactory }] = [require('@nestjs/common'), require('@nestjs/core')]
    const store = require('holdfast/memory').memoryStore()
    const start = (env) => {
      Object.assign(process.env, env)
      const imports = [require('holdfast/nestjs').HoldfastModule.forRoot({ store, onWarning: console.error })]
      const providers = [{ provide: Reports, inject: [Leases], useFactory: (leases) => new Reports(leases) }]
      const root = Reflect.decorate([Module({ imports, providers })], class {})
      return NestFactory.createApplicationContext(root, { logger: false })
    }
    const keepsStoreOpen = require('holdfast').createLeases(store)
    async function main() {
      for (const RELEASE of ['a', 'a', 'b']) {
        console.log('deploying', RELEASE)
        const apps = await Promise.all([1, 2, 3].map(() => start({ RELEASE, REPORT_CRON: '0 0 29 2 *' })))
        await Promise.all(apps.map((app) => app.close()))
      }
      console.log('scheduling')
      delete process.env.RELEASE
      await start({ REPORT_CRON: '* * * * * *' })
    }
    main()`
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } }
  writeFiles(cli.directory, { 'startup.cjs': transformSync(code, { loader: 'ts', format: 'cjs', tsconfigRaw }).code })
  const program = cli.spawn(process.execPath, ['startup.cjs'])
  const [output] = await program.waitForOutput(/[\s\S]*scheduling\nsending the report\n/)
  program.process.kill('SIGKILL')
  const sent = 'sending the report'
  assert.deepEqual(output.split('\n'), [
    'deploying a',
    sent,
    'deploying a',
    'deploying b',
    sent,
    'scheduling',
    sent,
    '',
  ])
  assert.doesNotMatch(program.stderr(), /error|DEADLOCK|DUPLICATE/i)
})
