/** The transactional methods of the guide to ORMs, in a NestJS application that `tsc` builds against the tarball. */
import assert from 'node:assert/strict'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { cliFixture } from '../support/cli/fixture.js'
import { unpack } from '../support/frameworks/project.js'
import { consumerTool, installTools, linkPackage, pack, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { guardWithOpener } from '../support/orms/manual.js'
import { edited, example, exampleFile } from '../support/repository/manual.js'
import { postgresServer } from '../support/servers/postgres.js'
import { until } from '../support/waiting/until.js'

const SCHEMA = `generator client {
  provider = "prisma-client"
  output = "generated"
}
datasource db {
  provider = "postgresql"
}
model Credit {
  serial Int @id @default(autoincrement())
  event String
}
`

const GUARD = guardWithOpener('nestjs-cls')

/** What both programs begin with. */
const PRELUDE = `
  import { Injectable, Module } from '@nestjs/common'
  import { NestFactory } from '@nestjs/core'
  import { ClsPluginTransactional, InjectTransaction, Propagation, type Transaction, Transactional,
    TransactionHost } from '@nestjs-cls/transactional'
  import { TransactionalAdapterPrisma } from '@nestjs-cls/transactional-adapter-prisma'
  import { PrismaPg } from '@prisma/adapter-pg'
  import type { Lease } from 'holdfast'
  import { postgresGuard, prismaTransactions, type SqlGuard } from 'holdfast/fencing'
  import { connect } from 'holdfast/connect'
  import { schedule, type ScheduledRun } from 'holdfast/cron'
  import { ClsModule } from 'nestjs-cls'
  import { type Prisma, PrismaClient } from './generated/client.js'

  type Adapter = TransactionalAdapterPrisma<PrismaService>

  @Injectable()
  class PrismaService extends PrismaClient {
    constructor() {
      const transactionOptions = { maxWait: 60_000, timeout: 60_000 }
      super({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }), transactionOptions })
    }
  }

  @Module({ providers: [PrismaService], exports: [PrismaService] })
  class PrismaModule {}

  @Injectable()
  class Credits {
    constructor(private readonly txHost: TransactionHost<Adapter>) {}

    @Transactional()
    async add(event: string) {
      await this.txHost.tx.credit.create({ data: { event } })
    }
  }

  const adapter = new TransactionalAdapterPrisma<PrismaService>({ prismaInjectionToken: PrismaService })
  const plugin = new ClsPluginTransactional({ imports: [PrismaModule], adapter, enableTransactionProxy: true })
  const cls = ClsModule.forRoot({ global: true, plugins: [plugin] })
`

const MAIN = `${PRELUDE}
  @Injectable()
  class Billing {
    readonly guard: SqlGuard<Prisma.TransactionClient>

    constructor(
      prisma: PrismaService,
      private readonly txHost: TransactionHost<Adapter>,
      @InjectTransaction() private readonly tx: Transaction<Adapter>,
      private readonly credits: Credits,
    ) {
      this.guard = postgresGuard(prismaTransactions(prisma), { idleMs: 60_000 })
    }

    ${example('guides/orms', 'Transactional methods', 'ts', 3)}

    @Transactional()
    async creditAndFail(lease: Lease, run: ScheduledRun, id: string) {
      await this.credit(lease, run, id)
      throw new Error('a later step has failed')
    }

    @Transactional()
    creditThroughProxy(lease: Lease, run: ScheduledRun, event: string) {
      return this.guard
        .join(this.tx)
        .once(lease, { ...run, step: event }, (tx) => tx.credit.create({ data: { event } }))
    }
  }

  @Module({ imports: [PrismaModule, cls], providers: [Billing, Credits] })
  class App {}

  const app = await NestFactory.createApplicationContext(App, { logger: ['error'] })
  const billing = app.get(Billing)
  const leases = await connect('sqlite:locks.db')
  const run = await new Promise<ScheduledRun>((resolve) => {
    schedule(leases, 'clock', { cron: '* * * * * *' }, (_lease, run) => resolve(run))
  })
  const attempt = <T,>(work: (lease: Lease) => Promise<T>) => leases.run('billing', { ttlMs: 60_000 }, work)
  await attempt((lease) => billing.creditAndFail(lease, run, 'a')).catch((error) => console.log(error.message))
  for (const id of ['a', 'a']) console.log((await attempt((lease) => billing.credit(lease, run, id))).ran)
  for (const id of ['a', 'b']) console.log((await attempt((lease) => billing.creditThroughProxy(lease, run, id))).ran)
  const [prisma, credits] = [app.get(PrismaService), app.get(Credits)]
  const txHost = app.get<TransactionHost<Adapter>>(TransactionHost)
  ${GUARD}
  const ids = ['a', 'b', 'c', 'd']
  await attempt(async (lease) => {
    ${example('guides/orms', 'Transactional methods', 'ts', 2)}
  })
  await leases.close()
  await app.get(PrismaService).$disconnect()
  await app.close()
`

/** Imports a file. From the line PAUSE_AT on, each item waits in its transaction until the lease's signal aborts. */
const REPLICA = `${PRELUDE}
  import { once } from 'node:events'
  import { open } from 'node:fs/promises'
  import { type CronRun, CurrentRun, DistributedCron, HoldfastModule } from 'holdfast/nestjs'

  @Injectable()
  class Importer {
    readonly guard: SqlGuard<Prisma.TransactionClient>

    constructor(prisma: PrismaService, txHost: TransactionHost<Adapter>, private readonly credits: Credits) {
      ${edited(GUARD, /openWith:/, 'idleMs: 60_000, openWith:')}
      this.guard = guard
    }

    @DistributedCron('* * * * * *', { name: 'import' })
    async import(@CurrentRun() { lease }: CronRun) {
      const aborted = once(lease.signal, 'abort')
      const file = await open('events.txt')
      const options = { step: (line: string) => line, concurrency: 8 }
      await this.guard.each(lease, 'events', file.readLines(), options, (line, commit) =>
        commit(async () => {
          await this.credits.add(line)
          if (Number(line) < Number(process.env.PAUSE_AT)) return
          console.log('paused')
          await aborted
        }),
      ).finally(() => file.close())
      console.log('imported')
    }
  }

  const holdfast = HoldfastModule.forRoot({ url: process.env.DATABASE_URL + '?locks=session', drainMs: 100 })

  @Module({ imports: [PrismaModule, cls, holdfast], providers: [Importer, Credits] })
  class App {}

  const app = await NestFactory.createApplicationContext(App, { logger: ['warn', 'error'] })
  app.enableShutdownHooks()
  console.log('ready')
`

const LINES = 300

const cli = cliFixture()
const cwd = join(cli.directory, 'application')
const postgres = await postgresServer()
after(() => postgres.end())

before(async () => {
  const [{ tarball }, orms] = await Promise.all([pack(cli.directory), installTools('orms')])
  writeFiles(cwd, {
    'package.json': '{ "type": "module" }',
    'tsconfig.json': exampleFile('examples/frameworks/tsconfig.json'),
    'schema.prisma': SCHEMA,
    'main.ts': MAIN,
    'replica.ts': REPLICA,
    'events.txt': Array.from({ length: LINES }, (_, index) => `${index}\n`).join(''),
  })
  await unpack(tarball, cwd)
  linkPackage(cwd, '@types/node')
  symlinkSync(consumerTool('@prisma'), join(cwd, 'node_modules/@prisma'))
  for (const name of ['@nestjs', '@nestjs-cls', 'nestjs-cls'])
    symlinkSync(join(orms, name), join(cwd, 'node_modules', name))
  // The command does not use the schema engine, but would download it.
  const env = { CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, HOME: cwd }
  await run(process.execPath, [join(orms, 'prisma-7/build/index.js'), 'generate'], cwd, env)
  await run(process.execPath, [join(ROOT, 'node_modules/typescript/bin/tsc'), '--emitDecoratorMetadata'], cwd)
  await postgres.sql('CREATE TABLE "Credit" (serial SERIAL PRIMARY KEY, event TEXT NOT NULL)')
})

test("txHost.tx needs no cast, and a method's retry commits its work once", async () => {
  const { stdout, stderr } = await run(process.execPath, ['main.js'], cwd, { DATABASE_URL: postgres.url() })
  assert.deepEqual(stdout.trim().split('\n'), ['a later step has failed', 'true', 'false', 'false', 'true'])
  assert.doesNotMatch(stderr, /HOLDFAST_(?!SCHEDULE_)/)
  assert.deepEqual(await postgres.sql('SELECT event FROM "Credit" ORDER BY serial'), ['a', 'b', 'c', 'd'])
})

test('a batch with openWith imports each line once, through a deploy and a kill', async () => {
  await postgres.sql('TRUNCATE "Credit"')
  const counts = async () =>
    (await postgres.sql('SELECT unnest(ARRAY[count(*), count(DISTINCT event)]) FROM "Credit"')).map(Number)
  async function start(pauseAt: number) {
    const env = { DATABASE_URL: postgres.url(), PAUSE_AT: String(pauseAt) }
    const replica = cli.spawn(process.execPath, ['replica.js'], { cwd, env })
    await replica.waitForOutput(/^ready/m)
    return replica
  }

  const first = await start(100)
  await first.waitForOutput(/^paused/m)
  const second = await start(200)
  first.process.kill('SIGTERM')
  await second.waitForOutput(/^paused/m)
  await until('the lines before the pause have committed', async () => (await counts())[0] >= 200)
  const third = await start(LINES)
  second.process.kill('SIGKILL')
  await third.waitForOutput(/^imported/m)
  third.process.kill('SIGTERM')

  assert.deepEqual(await counts(), [LINES, LINES])
  for (const { stdout, stderr } of await Promise.all([first.ended, second.ended, third.ended]))
    assert.doesNotMatch(stdout + stderr, /HOLDFAST_OTHER_TRANSACTION|steps failed/)
})
