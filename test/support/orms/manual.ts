/** Puts together the manual's two ways to fence a write, for a client that `ORMS` names. */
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

/** The fencing guide's call of `checkFence()`, with the reference's `run`, in the client's own transaction. */
export function checkedWrite(name: string, dialect: string): string {
  const run = `run: ({ sql, strings, params }) => ${codeFor(name, section('reference/fencing', '`checkFence()`'))},`
  const check = edited(example('guides/fencing', 'Your own transactions', 'ts'), /run: .*/, run)
  return `await ${TRANSACTIONS[name]}(async (tx) => {\n${edited(check, /'postgres'/, `'${dialect}'`)}\n})`
}

const CHECK_FENCE = exampleFile('src/fencing/sql/check-fence.ts')
/** The statement and the listener that the comment of `checkFence()` prescribes. */
export const IDLE_TIMEOUT = CHECK_FENCE.match(/SET LOCAL [^`]+/)[0]
export const CLIENT_LISTENER = CHECK_FENCE.match(/pool\.on\('connect'[^`]+/)[0]
