/** Reads and writes invoice 1 as each ORM's users do. `tx` is what the ORM gives to a transaction's callback. */

export interface Invoice {
  total?: number
  note?: string
  lockVersion?: bigint | number | string
}

export interface Invoices {
  load(tx?: unknown): Promise<Invoice>
  /** Changes a loaded invoice in the usual way. */
  save(invoice: Invoice, values: Invoice, tx?: unknown): Promise<unknown>
  /** The calls that the reference on triggers names. Each calls `pause` at its worst moment before the write. */
  readonly calls: Record<string, (invoice: Invoice, values: Invoice, pause: () => void) => Promise<unknown>>
  /** Runs `work` as the ORM's middleware runs a request. */
  request?(work: () => Promise<void>): Promise<void>
}

const where = { id: 1 }

const afterPause =
  (write: Invoices['save']): Invoices['calls'][string] =>
  async (invoice, values, pause) => {
    pause()
    return await write(invoice, values)
  }

/** For clients that track no entities, and so have only one way to write. */
const untracked = (call: string, load: Invoices['load'], save: Invoices['save']): Invoices => ({
  load,
  save,
  calls: { [call]: afterPause(save) },
})

/** Gives the token the type in which the driver has read it, as the type of an entity's property demands. */
const asRead = (invoice: Invoice, values: Invoice): Invoice => ({
  ...values,
  lockVersion: (typeof invoice.lockVersion === 'number' ? Number : String)(values.lockVersion),
})

const toColumns = ({ lockVersion, ...others }: Invoice): object => ({ ...others, lock_version: lockVersion })

export const prismaInvoices = (prisma): Invoices =>
  untracked(
    'update()',
    (tx: typeof prisma = prisma) => tx.invoice.findUnique({ where }),
    (_, data, tx: typeof prisma = prisma) => tx.invoice.update({ where, data }),
  )

/** Prisma 8 runs raw statements here, because its models need a generated contract. */
export const prisma8Invoices = (prisma): Invoices => ({
  async load(tx: typeof prisma = prisma) {
    const rows = await tx.query(tx.raw.sql`SELECT total FROM invoices`.returnsRow({ total: 'pg/int4@1' }).build())
    return rows[0]
  },
  save: async (_, { total }, tx: typeof prisma = prisma) =>
    tx.query(tx.raw.sql`UPDATE invoices SET total = ${total}`.affectedCount().build()),
  calls: {},
})

export const postgresJsInvoices = (sql): Invoices => ({
  load: async (tx: typeof sql = sql) => (await tx`SELECT total FROM invoices`)[0],
  save: (_, { total }, tx: typeof sql = sql) => tx`UPDATE invoices SET total = ${total}`,
  calls: {},
})

export function drizzleInvoices(db, { eq }, core): Invoices {
  const integer = core.integer ?? core.int
  const lockVersion = core.bigint('lock_version', { mode: 'bigint' })
  const table = (core.pgTable ?? core.mysqlTable)('invoices', { id: integer(), total: integer(), lockVersion })
  return untracked(
    'update()',
    async (tx: typeof db = db) => (await tx.select().from(table).where(eq(table.id, 1)))[0],
    (_, values, tx: typeof db = db) => tx.update(table).set(values).where(eq(table.id, 1)),
  )
}

export const kyselyInvoices = (db): Invoices =>
  untracked(
    'updateTable()',
    (tx: typeof db = db) => tx.selectFrom('invoices').selectAll().where('id', '=', 1).executeTakeFirst(),
    (_, values, tx: typeof db = db) => tx.updateTable('invoices').set(toColumns(values)).where('id', '=', 1).execute(),
  )

export const knexInvoices = (knex): Invoices =>
  untracked(
    'update()',
    (tx: typeof knex = knex) => tx('invoices').where(where).first(),
    (_, values, tx: typeof knex = knex) => tx('invoices').where(where).update(toColumns(values)),
  )

export function mikroOrmInvoices({ em }, RequestContext): Invoices {
  const save: Invoices['save'] = (invoice, values, tx: typeof em = em) => {
    Object.assign(invoice, values)
    return tx.flush()
  }
  return {
    load: (tx: typeof em = em) => tx.findOne('Invoice', 1),
    save,
    calls: {
      'em.nativeUpdate()': afterPause((_, values) => em.nativeUpdate('Invoice', where, values)),
      'em.flush()': afterPause(save),
    },
    request: (work) => RequestContext.create(em, work),
  }
}

export function typeOrmInvoices(dataSource): Invoices {
  const { manager } = dataSource
  const save: Invoices['save'] = (invoice, values, tx: typeof manager = manager) =>
    tx.save('Invoice', Object.assign(invoice, values))
  return {
    load: (tx: typeof manager = manager) => tx.findOneBy('Invoice', where),
    save,
    calls: {
      'update()': afterPause((_, values) => manager.update('Invoice', where, values)),
      // save() reads the row again, so only a pause after that read does harm.
      'save()'(invoice, values, pause) {
        dataSource.subscribers.push({ beforeUpdate: pause })
        return save(invoice, asRead(invoice, values))
      },
    },
  }
}

export function sequelizeInvoices(model): Invoices {
  return {
    load: (transaction) => model.findByPk(1, { transaction }),
    save: (invoice: typeof model, values, transaction) => invoice.set(values).save({ transaction }),
    calls: {
      'Model.update()': afterPause((_, values) => model.update(values, { where })),
      'instance.save()': afterPause((invoice: typeof model, values) => invoice.set(asRead(invoice, values)).save()),
      'instance.update()': afterPause((invoice: typeof model, values) => invoice.update(asRead(invoice, values))),
    },
  }
}
