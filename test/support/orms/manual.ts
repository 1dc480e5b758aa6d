/** Puts together the manual's ways to fence a write, for a client that `ORMS` names. */
import assert from 'node:assert/strict'
import { edited, example, exampleFile, section } from '../repository/manual.js'

/** Returns the code in the second cell of a client's row. A row for `Prisma 7` comes before one for `Prisma`. */
function codeFor(name: string, table: string): string {
  const rows = [...table.matchAll(/^\| (.+?) \| `(.+?)`/gm)]
  const find = (client: string) => rows.find(([, clients]) => clients.split(', ').includes(client))?.[2]
  return find(name) ?? find(`${name} 7`) ?? find(name.split(' ')[0]) ?? assert.fail(`the manual lacks ${name}`)
}

/** The example of the guide to ORMs, with the adapter from its table. */
export function guardedWrite(name: string, dialect: string): string {
  const call = `${dialect}Guard(${codeFor(name, section('guides/orms', 'Fenced writes'))})`
  return edited(example('guides/orms', 'Fenced writes', 'ts'), /postgresGuard\(.*/, call)
}

const TRANSACTIONS = {
  Prisma: 'prisma.$transaction',
  'Prisma 8': 'prisma.transaction',
  Drizzle: 'db.transaction',
  'Drizzle with postgres.js': 'db.transaction',
  MikroORM: 'orm.em.fork().transactional',
  TypeORM: 'dataSource.transaction',
  Sequelize: 'sequelize.transaction',
  Kysely: 'db.transaction().execute',
  Knex: 'knex.transaction',
  'postgres.js': 'sql.begin',
}

/** The fencing guide's call of `join()`, in the client's own transaction. */
export function joinedWrite(name: string, dialect: string): string {
  const [guard] = guardedWrite(name, dialect).match(/^const guard = .*/m)
  const code = example('guides/fencing', 'Your own transactions', 'ts')
  return `${guard}\n${edited(code, /db\.transaction/, TRANSACTIONS[name])}`
}

/** The bodies of `run` that the manual of 0.11.0 gives. Programs that follow it must keep working. */
const RUN = {
  Prisma: 'tx.$queryRawUnsafe(sql, ...params)',
  'Prisma 8': "tx.query(tx.raw.sql(strings, ...params).returnsRow({ scope: 'pg/text@1', fence: 'pg/text@1' }).build())",
  Drizzle: 'tx.execute(drizzleSql(strings, ...params))',
  'Drizzle with postgres.js': 'tx.execute(drizzleSql(strings, ...params))',
  MikroORM: "tx.execute(strings.join('?'), params)",
  TypeORM: 'tx.query(sql, params)',
  Sequelize: "sequelize.query(strings.join('?'), { replacements: params, transaction: tx })",
  Kysely: 'tx.executeQuery(CompiledQuery.raw(sql, params))',
  Knex: "tx.raw(strings.join('?'), params)",
  'postgres.js': 'tx.unsafe(sql, params)',
}

/** The reference's call of `checkFence()`, with the client's `run`, in the client's own transaction. */
export function checkedWrite(name: string, dialect: string): string {
  const run = `run: ({ sql, strings, params }) => ${RUN[name]},`
  const check = edited(example('reference/fencing', '`checkFence()`', 'ts'), /run: .*/, run)
  return `await ${TRANSACTIONS[name]}(async (tx) => {\n${edited(check, /'postgres'/, `'${dialect}'`)}\n})`
}

/** The expression that the guide to ORMs passes to `join()` under this library. */
export const joinArgument = (library: string): string =>
  codeFor(library, section('guides/orms', 'Transactional methods'))

/** The guide's guard with `openWith`, for this library. */
export const guardWithOpener = (library: 'nestjs-cls' | 'typeorm-transactional'): string =>
  example('guides/orms', 'Transactional methods', 'ts', library === 'nestjs-cls' ? 0 : 1)

const CHECK_FENCE = exampleFile('src/fencing/sql/check-fence.ts')
/** The statement and the listener that the comment of `checkFence()` prescribes. */
export const IDLE_TIMEOUT = CHECK_FENCE.match(/SET LOCAL [^`]+/)[0]
export const CLIENT_LISTENER = CHECK_FENCE.match(/pool\.on\('connect'[^`]+/)[0]
