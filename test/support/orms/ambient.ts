/** Applications whose services find their transaction in the async context. They are loaded untyped. */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import * as fencing from '../../../src/fencing/index.js'
import { ROOT } from '../host/packaging.js'
import { CLIENTS, openMikroOrm } from './guarded.js'
import { guardWithOpener, joinArgument } from './manual.js'

export interface Application {
  /** What to pass to `postgresGuard()` or `mysqlGuard()`. */
  readonly source: never
  /** Runs `work` as a transactional method, which reuses an open transaction. */
  method(work)
  /** Returns the argument of `join()`. */
  current()
  /** The guide's option `openWith`, if the library needs it. */
  readonly openWith?
  /** Adds 1 to a balance as a service does, without being given a transaction. */
  add(id: number): PromiseLike<unknown>
  /** Adds 1 to a balance through `tx`. */
  addThrough(tx, id: number): PromiseLike<unknown>
  close(): Promise<unknown>
}

export const load = createRequire(join(ROOT, 'tools/orms/package.json'))

/** Evaluates the guide's argument of `join()`. */
const fromGuide = (library: string, scope: object) => () =>
  new Function(...Object.keys(scope), `return ${joinArgument(library).replace(/!$/, '')}`)(...Object.values(scope))

/** Evaluates the options of the guide's guard. */
function openerFromGuide(library, scope: object) {
  const [options] = guardWithOpener(library).match(/\{\n {2}openWith:.*?\n\}/s)
  return new Function(...Object.keys(scope), `return ${options}`)(...Object.values(scope)).openWith
}

const NEST_ADAPTERS = {
  'Prisma 7': () =>
    new (load('@nestjs-cls/transactional-adapter-prisma').TransactionalAdapterPrisma)({ prismaInjectionToken: 'db' }),
  Drizzle: () =>
    new (load('@nestjs-cls/transactional-adapter-drizzle-orm').TransactionalAdapterDrizzleOrm)({
      drizzleInstanceToken: 'db',
    }),
  TypeORM: () =>
    new (load('@nestjs-cls/transactional-adapter-typeorm').TransactionalAdapterTypeOrm)({ dataSourceToken: 'db' }),
}

async function nestjsCls(orm: string, url: string, enableTransactionProxy = false): Promise<Application> {
  const { ClsPluginTransactional, getTransactionToken, Propagation, Transactional, TransactionHost } =
    load('@nestjs-cls/transactional')
  const client = await CLIENTS[orm](url)
  const database = { module: class {}, providers: [{ provide: 'db', useFactory: () => client.root }], exports: ['db'] }
  const plugin = new ClsPluginTransactional({
    imports: [database],
    adapter: NEST_ADAPTERS[orm](),
    enableTransactionProxy,
  })
  const root = { module: class {}, imports: [load('nestjs-cls').ClsModule.forRoot({ plugins: [plugin] })] }
  const app = await load('@nestjs/core').NestFactory.createApplicationContext(root, {
    logger: false,
    abortOnError: false,
  })
  const proxy = enableTransactionProxy && app.get(getTransactionToken())
  const current = proxy ? () => proxy : fromGuide('nestjs-cls', { txHost: app.get(TransactionHost) })
  return {
    source: client.source,
    openWith: openerFromGuide('nestjs-cls', { txHost: app.get(TransactionHost), Propagation }),
    method(value) {
      const descriptor = { value }
      Transactional()({}, 'method', descriptor)
      return descriptor.value()
    },
    current,
    add: (id) => client.add(current(), id),
    addThrough: client.add,
    close: () => app.close().then(client.close),
  }
}

export async function typeormTransactional(url: string, isInjected = false) {
  const library = load('typeorm-transactional')
  library.initializeTransactionalContext({ storageDriver: library.StorageDriver.ASYNC_LOCAL_STORAGE })
  const { root: dataSource, source, close } = await CLIENTS.TypeORM(url)
  library.addTransactionalDataSource(dataSource)
  // NestJS injects these at startup, outside any transaction.
  const { manager } = dataSource
  const accounts = dataSource.getRepository('Account')
  return {
    source,
    accounts,
    openWith: openerFromGuide('typeorm-transactional', {
      dataSource,
      runInTransaction: library.runInTransaction,
      Propagation: library.Propagation,
    }),
    method: library.runInTransaction,
    current: isInjected ? () => manager : fromGuide('typeorm-transactional', { dataSource }),
    add: (id) => accounts.increment({ id }, 'balance', 1),
    // Unlike a query builder, save() opens a transaction of its own unless its manager has one.
    addThrough: async (tx, id) =>
      tx.save('Account', { id, balance: (await tx.findOneBy('Account', { id })).balance + 1 }),
    close() {
      library.deleteDataSourceByName('default')
      return close()
    },
  }
}

async function sequelize6(url: string): Promise<Application> {
  const namespace = load('cls-hooked').createNamespace('holdfast')
  load('sequelize').Sequelize.useCLS(namespace)
  const { root, source, add, close } = await CLIENTS.Sequelize(url)
  const current = fromGuide('Sequelize 6 with CLS', { namespace })
  return {
    source,
    // A nested transaction() would be independent of the enclosing one.
    method: (work) => (current() ? work() : root.transaction(work)),
    current,
    add: (id) => add(undefined, id),
    addThrough: add,
    close,
  }
}

function sequelize7(url: string): Application {
  const { Sequelize, DataTypes } = load('@sequelize/core')
  const sequelize = new Sequelize({ dialect: load('@sequelize/postgres').PostgresDialect, url })
  const attributes = { id: { type: DataTypes.INTEGER, primaryKey: true }, balance: DataTypes.INTEGER }
  const Account = sequelize.define('Account', attributes, { tableName: 'accounts', timestamps: false })
  return {
    source: fencing.sequelizeTransactions(sequelize),
    method: (work) => sequelize.transaction(work),
    current: fromGuide('Sequelize 7', { sequelize }),
    add: (id) => Account.increment('balance', { where: { id } }),
    addThrough: (transaction, id) => Account.increment('balance', { where: { id }, transaction }),
    close: () => sequelize.close(),
  }
}

async function mikroOrm(url: string): Promise<Application> {
  const orm = await openMikroOrm(url)
  const { em } = orm
  const { RequestContext } = load('@mikro-orm/core')
  // The change is only noted, so it depends on a later flush.
  const addThrough = async (tx, id) => void (await tx.findOneOrFail('Account', id)).balance++
  return {
    source: fencing.mikroOrmTransactions(orm),
    method: (work) =>
      em.isInTransaction()
        ? em.transactional(work, { propagation: 'required' })
        : RequestContext.create(em, () => em.transactional(work)),
    current: fromGuide('MikroORM', { em }),
    add: (id) => addThrough(em, id),
    addThrough,
    close: () => orm.close(),
  }
}

/** The libraries have global state, so open only one application at a time. */
export const APPLICATIONS: Record<string, (url: string) => Promise<Application> | Application> = {
  ...Object.fromEntries(
    Object.keys(NEST_ADAPTERS).flatMap((orm) => [
      [`nestjs-cls with ${orm}`, (url) => nestjsCls(orm, url)],
      [`nestjs-cls with ${orm} and @InjectTransaction()`, (url) => nestjsCls(orm, url, true)],
    ]),
  ),
  'typeorm-transactional': (url) => typeormTransactional(url),
  'typeorm-transactional with the injected EntityManager': (url) => typeormTransactional(url, true),
  'Sequelize 6 with CLS': sequelize6,
  'Sequelize 7': sequelize7,
  MikroORM: mikroOrm,
}
