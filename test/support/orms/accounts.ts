/** Gives a test an account of its own in the table `accounts`, and two successive holders of its key. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import type { Database } from './contract.js'
import { CLIENTS } from './guarded.js'

let count = 0

export const never = () => assert.fail('the work ran')

export async function newAccount({ sql }: Pick<Database, 'sql'>) {
  const id = ++count
  await sql(`INSERT INTO accounts VALUES (${id}, 0)`)
  const key = `account:${id}`
  return {
    id,
    key,
    lease: { key, fence: 1n },
    next: { key, fence: 2n },
    addSql: `UPDATE accounts SET balance = balance + 1 WHERE id = ${id}`,
    balance: async () => Number(await sql(`SELECT balance FROM accounts WHERE id = ${id}`)),
  }
}

/** The idle timeout is long enough for a stall. */
export const guardOn = ({ dialect }: Pick<Database, 'dialect'>, source, options = {}) =>
  (dialect === 'postgres' ? postgresGuard : mysqlGuard)(source, { idleMs: 60_000, ...options })

/** Opens one of `CLIENTS` until the test ends. */
export async function openClient(t: TestContext, name: string, url: string) {
  const client = await CLIENTS[name](url)
  t.after(() => client.close())
  return client
}
