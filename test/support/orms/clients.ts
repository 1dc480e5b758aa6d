/** Opens each ORM of `docs/guides/orms.md`. They are loaded untyped, so that the build does not depend on them. */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { consumerTool, ROOT } from '../host/packaging.js'
import { prismaClient } from '../host/sql-clients.js'
import { example, runExample } from '../repository/manual.js'
import {
  drizzleInvoices,
  type Invoices,
  knexInvoices,
  kyselyInvoices,
  mikroOrmInvoices,
  postgresJsInvoices,
  prisma8Invoices,
  prismaInvoices,
  sequelizeInvoices,
  typeOrmInvoices,
} from './invoices.js'
import { CLIENT_LISTENER } from './manual.js'

export interface Setup {
  readonly url: string
  /** Additions to the ORM's configuration. */
  readonly settings?: { readonly migrations?: object }
  /** Additions to the properties of the entity `Invoice`. */
  readonly columns?: object
  /** The directory for generated migrations. */
  readonly directory?: string
  /** Gives a `pg` pool the listeners that `checkFence()` needs. A guard must do without them. */
  readonly hasListeners?: boolean
}

export interface Orm {
  /** The variables of the guide's fenced write. */
  readonly scope: Record<string, unknown>
  readonly invoices: Invoices
  /** Makes the database match the entities. */
  update?(): Promise<unknown>
  /** Generates a migration from the entities, and applies it. */
  migrate?(): Promise<unknown>
}

const load = createRequire(join(ROOT, 'tools/orms/package.json'))
const loadConsumer = createRequire(consumerTool('@prisma'))
const isPostgres = (url: string): boolean => url.startsWith('postgres:')

async function openPool({ url, hasListeners }: Setup): Promise<object> {
  if (!isPostgres(url)) return load('mysql2').createPool(url)
  const pool = new (load('pg').Pool)({ connectionString: url })
  return hasListeners ? runExample(`${CLIENT_LISTENER}.on('error', () => {})`, { pool }, 'pool') : pool
}

async function mikroOrm({ url, settings, columns, directory }: Setup): Promise<Orm> {
  const { MikroORM, EntitySchema, RequestContext } = load(
    isPostgres(url) ? '@mikro-orm/postgresql' : '@mikro-orm/mariadb',
  )
  const id = { type: 'integer', primary: true, autoincrement: false, unsigned: false }
  const properties = { id, note: { type: 'text', nullable: true }, ...columns }
  const orm = await MikroORM.init({
    clientUrl: url,
    entities: [new EntitySchema({ name: 'Invoice', tableName: 'invoices', properties })],
    extensions: [load('@mikro-orm/migrations').Migrator],
    ...settings,
    migrations: { path: directory, emit: 'cjs', silent: true, ...settings?.migrations },
  })
  return {
    scope: { orm },
    invoices: mikroOrmInvoices(orm, RequestContext),
    update: () => orm.schema.update(),
    async migrate() {
      // Applying a migration refreshes the snapshot from the database, so the second can drop what the first kept.
      for (const name of ['first', 'second']) {
        await orm.migrator.create(undefined, false, false, name)
        await orm.migrator.up()
      }
    },
  }
}

function drizzleOrm(from: NodeJS.Require, driver: string, client: unknown): Orm {
  const db = from(`drizzle-orm/${driver}`).drizzle(client)
  const core = from(driver === 'mysql2' ? 'drizzle-orm/mysql-core' : 'drizzle-orm/pg-core')
  return {
    scope: { db, drizzleSql: from('drizzle-orm').sql },
    invoices: drizzleInvoices(db, from('drizzle-orm'), core),
  }
}

function openPostgresJs(url: string): unknown {
  const postgres = loadConsumer('postgres')
  return (postgres.default ?? postgres)(url, { onnotice() {} })
}

async function prisma8({ url }: Setup): Promise<Orm> {
  const { defineContract, postgres15, postgresDriver } = load('@prisma/orm-postgres/contract-builder')
  const contract = defineContract(
    { requiredCapabilities: [...postgres15, ...postgresDriver] },
    ({ field, model, type }) => ({
      models: { Unused: model('Unused', { fields: { id: field.column(type.Int()).id() } }) },
    }),
  )
  const prisma = load('@prisma/orm-postgres/runtime').default({ contract, url })
  return { scope: { prisma }, invoices: prisma8Invoices(prisma) }
}

export const ORMS: Record<string, (setup: Setup) => Promise<Orm>> = {
  async Prisma({ url }) {
    const column = example('reference/fencing', 'Rows and triggers', 'text', 1)
    const prisma = prismaClient(url, { Invoice: `id Int @id\ntotal Int\n${column}\n@@map("invoices")` })
    return { scope: { prisma }, invoices: prismaInvoices(prisma) }
  },
  'Prisma 8': prisma8,
  Drizzle: async (setup) => drizzleOrm(load, isPostgres(setup.url) ? 'node-postgres' : 'mysql2', await openPool(setup)),
  'Drizzle with postgres.js': async ({ url }) => drizzleOrm(loadConsumer, 'postgres-js', openPostgresJs(url)),
  MikroORM: mikroOrm,
  async TypeORM({ url, columns: more }) {
    const { DataSource, EntitySchema } = load('typeorm')
    const columns = { id: { type: 'int', primary: true }, note: { type: 'text', nullable: true }, ...more }
    const entities = [new EntitySchema({ name: 'Invoice', tableName: 'invoices', columns })]
    const dataSource = new DataSource({ type: isPostgres(url) ? 'postgres' : 'mariadb', url, entities })
    await dataSource.initialize()
    return {
      scope: { dataSource },
      invoices: typeOrmInvoices(dataSource),
      update: () => dataSource.synchronize(),
      async migrate() {
        // `migration:generate` writes these statements to a file.
        const { upQueries } = await dataSource.driver.createSchemaBuilder().log()
        for (const { query, parameters } of upQueries) await dataSource.query(query, parameters)
      },
    }
  },
  async Sequelize({ url, columns }) {
    const sequelize = new (load('sequelize').Sequelize)(url, { logging: false })
    const attributes = { id: { type: 'INTEGER', primaryKey: true }, note: { type: 'TEXT' }, ...columns }
    const model = sequelize.define('Invoice', attributes, { tableName: 'invoices', timestamps: false })
    return { scope: { sequelize }, invoices: sequelizeInvoices(model), update: () => sequelize.sync({ alter: true }) }
  },
  async Kysely(setup) {
    // MikroORM 7 brings another version of Kysely into tools/orms.
    const { Kysely, CompiledQuery, PostgresDialect, MysqlDialect } = createRequire(import.meta.url)('kysely')
    const pool = await openPool(setup)
    const dialect = new (isPostgres(setup.url) ? PostgresDialect : MysqlDialect)({ pool })
    const db = new Kysely({ dialect })
    return { scope: { db, pool, CompiledQuery }, invoices: kyselyInvoices(db) }
  },
  async Knex({ url }) {
    const knex = load('knex')({ client: isPostgres(url) ? 'pg' : 'mysql2', connection: url })
    return { scope: { knex }, invoices: knexInvoices(knex) }
  },
  async 'postgres.js'({ url }) {
    const sql = openPostgresJs(url)
    return { scope: { sql }, invoices: postgresJsInvoices(sql) }
  },
}
