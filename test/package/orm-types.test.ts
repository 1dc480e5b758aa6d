/** A guard's callback and `join()` have the type of the ORM's own transaction, in a consumer's strict project. */
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { installTools, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { slowTest } from '../support/host/sample.js'

const PACKAGES = {
  '.': ['@types/node', '@types/pg', 'pg', 'mysql2', 'kysely', 'knex'],
  'tools/consumers': ['drizzle-orm', 'postgres', '@prisma/client'],
  'tools/orms': [
    'typeorm',
    'sequelize',
    '@mikro-orm/postgresql',
    '@prisma/orm-postgres',
    '@sequelize',
    '@nestjs-cls',
    'typeorm-transactional',
  ],
}

const PRELUDE = `
  import * as fencing from 'holdfast/fencing'
  import { mysqlGuard, postgresGuard, type SqlGuard } from 'holdfast/fencing'
  import type { Lease } from 'holdfast'
  import type { ScheduledRun } from 'holdfast/cron'
  declare const lease: Lease, run: ScheduledRun
  type Same<A, B> = 0 extends 1 & A ? false : [A, B] extends [B, A] ? true : false
  /** Compiles only if the guard's callback gets exactly this type. */
  const gets = <Expected>() => <T>(guard: SqlGuard<T>, isSame: Same<T, Expected>) => [guard, isSame]
`

const PROGRAMS = {
  drivers: `
    import pg from 'pg'
    import { createPool, type PoolConnection } from 'mysql2/promise'
    gets<pg.PoolClient>()(postgresGuard(new pg.Pool()), true)
    gets<PoolConnection>()(mysqlGuard(createPool('')), true)
    const guard = postgresGuard(new pg.Pool())
    const result = await guard.once(lease, { ...run, step: 1 }, async () => 5)
    // @ts-expect-error A skipped call has no value.
    result.value
    if (result.ran) result.value satisfies number
    const joined = await guard.join(await new pg.Pool().connect()).once(lease, run, (client) => client.query(''))
    if (joined.ran) joined.value satisfies pg.QueryResult
    mysqlGuard(createPool('')).join(await createPool('').getConnection())
    // @ts-expect-error A pool is no transaction.
    guard.join(new pg.Pool())
    // @ts-expect-error A Date is no id.
    await guard.once(lease, new Date(), () => {})`,
  kysely: `
    import { Kysely, type Transaction } from 'kysely'
    import pg from 'pg'
    interface Tables { accounts: { id: number } }
    declare const db: Kysely<Tables>, pool: pg.Pool
    gets<Transaction<Tables>>()(postgresGuard(fencing.kyselyTransactions(db, pool)), true)
    const strict = fencing.kyselyTransactions(db, pool, { isolationLevel: 'serializable' })
    gets<Transaction<Tables>>()(mysqlGuard(strict), true)
    await db.transaction().execute((trx) => mysqlGuard(strict).join(trx).write(lease, () => {}))
    mysqlGuard(strict).join(await db.startTransaction().execute())
    // @ts-expect-error
    fencing.kyselyTransactions(db, pool, { isolationLevel: 'strict' })`,
  drizzle: `
    import type { TransactionHost } from '@nestjs-cls/transactional'
    import type { TransactionalAdapterDrizzleOrm } from '@nestjs-cls/transactional-adapter-drizzle-orm'
    import { drizzle as onMysql } from 'drizzle-orm/mysql2'
    import { drizzle as onPg } from 'drizzle-orm/node-postgres'
    import { integer, pgTable } from 'drizzle-orm/pg-core'
    import { drizzle as onPostgresJs } from 'drizzle-orm/postgres-js'
    type Tx<Db extends { transaction(work: never): unknown }> = Parameters<Parameters<Db['transaction']>[0]>[0]
    const accounts = pgTable('accounts', { id: integer().notNull() })
    const [a, b, c] = [onPg('', { schema: { accounts } }), onPostgresJs(''), onMysql('')] as const
    const guard = postgresGuard(fencing.drizzleTransactions(a, { isolationLevel: 'serializable' }))
    gets<Tx<typeof a>>()(guard, true)
    gets<Tx<typeof b>>()(postgresGuard(fencing.drizzleTransactions(b)), true)
    gets<Tx<typeof c>>()(mysqlGuard(fencing.drizzleTransactions(c)), true)
    const rows = await guard.write(lease, (tx) => tx.query.accounts.findMany())
    rows satisfies { id: number }[]
    await a.transaction((tx) => guard.join(tx).write(lease, (same) => same.query.accounts.findMany()))
    await b.transaction(async (tx) => postgresGuard(fencing.drizzleTransactions(b)).join(tx))
    await c.transaction(async (tx) => mysqlGuard(fencing.drizzleTransactions(c)).join(tx))
    declare const txHost: TransactionHost<TransactionalAdapterDrizzleOrm<typeof a>>
    guard.join(txHost.tx)
    postgresGuard(fencing.drizzleTransactions(a), { openWith: (work) => txHost.withTransaction(() => work(txHost.tx)) })
    // @ts-expect-error It belongs to another database.
    guard.join(c)
    // @ts-expect-error
    fencing.drizzleTransactions(a, { isolationLevel: 'strict' })`,
  knex: `
    import knex, { type Knex } from 'knex'
    const guard = postgresGuard(fencing.knexTransactions(knex({}), { isolationLevel: 'serializable' }))
    gets<Knex.Transaction>()(guard, true)
    const count = await guard.write(lease, (trx) => trx('accounts').update({ id: 1 }))
    count satisfies number
    await knex({}).transaction((trx) => guard.join(trx).write(lease, () => {}))`,
  prisma7: `
    import type { TransactionHost } from '@nestjs-cls/transactional'
    import type { TransactionalAdapterPrisma } from '@nestjs-cls/transactional-adapter-prisma'
    import { type Prisma, PrismaClient } from './generated/client.js'
    declare const prisma: PrismaClient
    const guard = postgresGuard(fencing.prismaTransactions(prisma, { timeout: 60_000 }))
    gets<Prisma.TransactionClient>()(guard, true)
    const account = await guard.write(lease, (tx) => tx.account.update({ where: { id: 1 }, data: {} }))
    account satisfies { balance: number }
    const extended = prisma.$extends({ client: { $hello: () => 5 } })
    const five = await mysqlGuard(fencing.prismaTransactions(extended)).write(lease, (tx) => tx.$hello())
    five satisfies number
    await prisma.$transaction((tx) => guard.join(tx).write(lease, () => {}))
    const extendedGuard = postgresGuard(fencing.prismaTransactions(extended))
    await extended.$transaction((tx) => extendedGuard.join(tx).write(lease, (same) => same.$hello()))
    declare const txHost: TransactionHost<TransactionalAdapterPrisma<typeof extended>>
    extendedGuard.join(txHost.tx)
    postgresGuard(fencing.prismaTransactions(extended), {
      openWith: (work) => txHost.withTransaction(() => work(txHost.tx)),
    })
    // @ts-expect-error
    fencing.prismaTransactions(prisma, { timeout: 'long' })`,
  prisma8: `
    import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder'
    import postgres from '@prisma/orm-postgres/runtime'
    const requiredCapabilities = [...postgres15, ...postgresDriver]
    const contract = defineContract({ requiredCapabilities }, ({ field, model, type }) => ({
      models: { Account: model('Account', { fields: { id: field.column(type.Int()).id() } }) },
    }))
    const db = postgres({ contract, url: '' })
    const guard = postgresGuard(fencing.prismaTransactions(db, { timeout: 60_000 }))
    gets<Parameters<Parameters<typeof db.transaction>[0]>[0]>()(guard, true)
    await db.transaction((tx) => guard.join(tx).write(lease, () => {}))`,
  typeorm: `
    import type { TransactionHost } from '@nestjs-cls/transactional'
    import type { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm'
    import type { DataSource, EntityManager } from 'typeorm'
    declare const source: DataSource
    gets<EntityManager>()(postgresGuard(fencing.typeormTransactions(source, { isolationLevel: 'SERIALIZABLE' })), true)
    const guard = postgresGuard(fencing.typeormTransactions(source))
    await source.transaction((manager) => guard.join(manager).write(lease, () => {}))
    declare const txHost: TransactionHost<TransactionalAdapterTypeOrm>
    guard.join(txHost.tx)
    guard.join(source.manager)
    const { runInTransaction } = await import('typeorm-transactional')
    mysqlGuard(fencing.typeormTransactions(source), {
      openWith: (work) => runInTransaction(() => work(source.manager)),
    })
    // @ts-expect-error The function must return the result.
    postgresGuard(fencing.typeormTransactions(source), { openWith: async (work) => void (await work(source.manager)) })
    // @ts-expect-error
    fencing.typeormTransactions(source, { isolationLevel: 'strict' })`,
  sequelize: `
    import { type Sequelize, Transaction } from 'sequelize'
    declare const sequelize: Sequelize
    const isolationLevel = Transaction.ISOLATION_LEVELS.SERIALIZABLE
    gets<Transaction>()(mysqlGuard(fencing.sequelizeTransactions(sequelize, { isolationLevel })), true)
    await sequelize.transaction(async (tx) => mysqlGuard(fencing.sequelizeTransactions(sequelize)).join(tx))`,
  sequelize7: `
    import { IsolationLevel, type Sequelize, type Transaction } from '@sequelize/core'
    declare const sequelize: Sequelize
    const isolationLevel = IsolationLevel.SERIALIZABLE
    const guard = postgresGuard(fencing.sequelizeTransactions(sequelize, { isolationLevel }))
    gets<Transaction>()(guard, true)
    await sequelize.transaction((tx) => guard.join(tx).write(lease, () => {}))
    guard.join(sequelize.getCurrentClsTransaction()!)`,
  mikro: `
    import { type EntityManager, MikroORM } from '@mikro-orm/postgresql'
    const orm = await MikroORM.init({ entities: [] })
    gets<typeof orm.em>()(postgresGuard(fencing.mikroOrmTransactions(orm, { isolationLevel: 'serializable' })), true)
    const guard = postgresGuard(fencing.mikroOrmTransactions(orm))
    await orm.em.transactional((em) => guard.join(em).write(lease, () => {}))
    declare const injected: EntityManager
    guard.join(injected)`,
  'postgres-js': `
    import postgres from 'postgres'
    gets<postgres.TransactionSql>()(postgresGuard(fencing.postgresJsTransactions(postgres())), true)
    const guard = postgresGuard(fencing.postgresJsTransactions(postgres()))
    await postgres().begin((tx) => guard.join(tx).write(lease, () => {}))`,
}

const SCHEMA = `generator client {
  provider = "prisma-client"
  output = "generated"
}
datasource db {
  provider = "postgresql"
}
model Account {
  id Int @id
  balance Int
}
`

const project = mkdtempSync(join(tmpdir(), 'holdfast-'))
after(() => rmSync(project, { recursive: true }))

before(async () => {
  const orms = await installTools('orms')
  for (const [home, names] of Object.entries(PACKAGES))
    for (const name of names) {
      mkdirSync(dirname(join(project, 'node_modules', name)), { recursive: true })
      symlinkSync(join(ROOT, home, 'node_modules', name), join(project, 'node_modules', name))
    }
  for (const path of ['package.json', 'dist/types'])
    cpSync(join(ROOT, path), join(project, 'node_modules/holdfast', path), { recursive: true })
  // Some of the ORMs' own declarations do not compile.
  const compilerOptions = { strict: true, skipLibCheck: true, noEmit: true, module: 'nodenext', target: 'esnext' }
  writeFiles(project, {
    'package.json': '{ "type": "module" }',
    'tsconfig.json': JSON.stringify({ compilerOptions: { ...compilerOptions, types: ['node'] }, include: ['*.ts'] }),
    'schema.prisma': SCHEMA,
    ...Object.fromEntries(Object.entries(PROGRAMS).map(([name, code]) => [`${name}.ts`, PRELUDE + code])),
  })
  // The command does not use the schema engine, but would download it.
  const env = { CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, HOME: project }
  await run(process.execPath, [join(orms, 'prisma-7/build/index.js'), 'generate'], project, env)
})

const compile = (compiler: string) => run(process.execPath, [join(ROOT, 'node_modules', compiler, 'bin/tsc')], project)

test('the latest TypeScript infers the type of each transaction', () => compile('typescript'))
slowTest('so does TypeScript 5', () => compile('typescript-5'))
