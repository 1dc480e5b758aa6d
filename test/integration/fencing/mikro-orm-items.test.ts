/** MikroORM's entities as the items of `each()`. They belong to another entity manager than the callback's. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, beforeEach, test } from 'node:test'
import { mikroOrmTransactions, postgresGuard } from '../../../src/fencing/index.js'
import { load } from '../../support/orms/ambient.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'

const { EntitySchema, MikroORM, raw, Type } = load('@mikro-orm/postgresql')
const { url, sql } = await postgresWithAccounts('PostgreSQL')

/** Like an encrypted column, this stores another text each time. */
class Salted extends Type {
  convertToDatabaseValue = (text) => `${randomUUID()}:${text}`
  convertToJSValue = (stored) => stored.split(':')[1]
  getColumnType = () => 'text'
}
class Customer {}
const optional = (type, more = {}) => ({ type, nullable: true, ...more })
const properties = {
  id: { type: 'integer', primary: true, autoincrement: false },
  credit: { type: 'integer' },
  details: optional('json'),
  paid: optional('datetime', { length: 0 }),
  ratio: optional('float'),
  biography: optional('text', { lazy: true }),
  secret: optional(new Salted()),
  note: { type: 'string', persist: false },
}
const entities = [new EntitySchema({ class: Customer, schema: '*', tableName: 'customers', properties })]
const orm = await MikroORM.init({ clientUrl: url, entities })
after(() => orm.close())
await sql(`CREATE SCHEMA tenant; CREATE TABLE customers (id int PRIMARY KEY, credit int, details jsonb,
  paid timestamptz(0), ratio real, biography text, secret text); CREATE TABLE tenant.customers (LIKE customers)`)
beforeEach(() =>
  sql(`TRUNCATE customers; INSERT INTO customers VALUES (1, 0, '{"tags":[]}', NULL, NULL, 'old', 'salt:secret')`),
)

const guard = postgresGuard(mikroOrmTransactions(orm), { idleMs: 60_000 })
const DONE = { done: 1, skipped: 0 }
const findAll = (options = {}) => orm.em.fork().findAll(Customer, options)
const credits = () => sql('SELECT credit FROM customers ORDER BY id')
const isRefused = (pattern: RegExp) => (error) => pattern.test(error.steps[0].error.message)
const isUnwritten = isRefused(/changed but was not written.*Load the entity through the callback's em/)
const each = (t, items, work, name = 'billing') =>
  guard.each({ key: t.name, fence: 1n }, name, items, { step: ({ id }) => id }, work)
const change = async (em, { id }, values, options?) =>
  Object.assign(await em.findOneOrFail(Customer, id, options), values)

const raise = (item) => void Object.assign(item, { credit: item.credit + 10 })
const LOST = {
  'in the callback': (item, commit) => commit((em) => em.flush(raise(item))),
  'before a bare commit()': (item, commit) => commit(raise(item)),
  'to the same value in each attempt': (item, commit) => commit((_em) => Object.assign(item, { credit: 10 })),
  'inside JSON': (item, commit) => commit((_em) => item.details.tags.push('new')),
  'in a lazy column': (item, commit) => commit((_em) => Object.assign(item, { biography: 'new' })),
}
for (const [where, work] of Object.entries(LOST))
  test(`refuses an item that is changed ${where}, also in a retry, and leaves no marker`, async (t) => {
    const items = await findAll({ populate: ['biography'] })
    await assert.rejects(each(t, items, work), isUnwritten)
    await assert.rejects(each(t, items, work), isUnwritten)
    const corrected = (item, commit) => commit((em) => change(em, item, { credit: 10 }))
    assert.deepEqual([await each(t, await findAll(), corrected), await credits()], [DONE, ['10']])
  })

const mirroring = (values) => async (em, item) => {
  await change(em, item, { credit: 10, ...values })
  Object.assign(item, values)
}
const WRITTEN = {
  'is persisted through em': (em, item) => em.persist(Object.assign(item, { credit: 10 })),
  'mirrors a number': mirroring({ credit: 10 }),
  'mirrors JSON, whose keys the server sorts': mirroring({ details: { provider: 'mail', id: 7 } }),
  'mirrors values that the server rounds': mirroring({ paid: new Date(1_700_000_000_123), ratio: 1 / 3 }),
  'mirrors a column that it had not loaded': mirroring({ biography: 'new' }),
  'changes a property that is not stored': (em, item) => change(em, Object.assign(item, { note: 'x' }), { credit: 10 }),
  async 'mirrors an update in SQL'(em, item) {
    await em.nativeUpdate(Customer, item.id, { credit: 10, paid: raw('now()') })
    item.paid = new Date()
  },
}
for (const [what, write] of Object.entries(WRITTEN))
  test(`accepts an item that ${what}`, async (t) => {
    const result = await each(t, await findAll(), (item, commit) => commit((em) => write(em, item)))
    assert.deepEqual([result, await credits()], [DONE, ['10']])
  })

test("looks for the change in the item's own schema", async (t) => {
  await sql('INSERT INTO tenant.customers SELECT * FROM customers')
  const options = { schema: 'tenant' }
  const write = async (em, item) =>
    Object.assign(item, { credit: (await change(em, item, { credit: 10 }, options)).credit })
  assert.deepEqual(await each(t, await findAll(options), (item, commit) => commit((em) => write(em, item))), DONE)
})

test('checks an item again in a later batch, after an earlier one has changed the same column', async (t) => {
  const items = await findAll()
  await each(t, items, (item, commit) => commit((em) => mirroring({ credit: 10 })(em, item)), 'first')
  await assert.rejects(each(t, items, LOST['in the callback'], 'second'), isUnwritten)
})

const PERSISTED = {
  stored: [findAll, isUnwritten],
  new: [() => [Object.assign(new Customer(), { id: 2 })], isRefused(/new entity.*Create the entity inside/)],
}
for (const [kind, [itemsOf, isExpected]] of Object.entries(PERSISTED))
  test(`refuses the retry of a ${kind} entity, which MikroORM takes for written after a rollback`, async (t) => {
    const items = await itemsOf()
    const attempt = (end) =>
      each(t, items, (item, commit) =>
        commit((em) =>
          em
            .persist(Object.assign(item, { credit: 10 }))
            .flush()
            .then(end),
        ),
      )
    await assert.rejects(
      attempt(() => assert.fail('declined')),
      /declined/,
    )
    await assert.rejects(
      attempt(() => {}),
      isExpected,
    )
    assert.deepEqual(await credits(), ['0'])
  })

test('accepts a new entity that the callback persists, or uses only as data', async (t) => {
  const items = [2, 3].map((id) => Object.assign(new Customer(), { id, credit: 0 }))
  const write = (em, item) => {
    item.credit = 10
    if (item.id === 2) em.persist(item)
  }
  const result = await each(t, items, (item, commit) => commit((em) => write(em, item)))
  assert.deepEqual([result.done, await credits()], [2, ['0', '10']])
})
