/** Which statements the PostgreSQL table store prepares, and which values it puts into their text. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PostgresRecords } from '../../../src/stores/postgres/records.js'
import { preparingSender, sendUnprepared } from '../../../src/stores/postgres/table/messages.js'
import { withReads } from '../../../src/stores/postgres/table/read-ahead.js'
import { byId, type Sql, withValues } from '../../../src/stores/postgres/table/sql.js'
import { tableStatements } from '../../../src/stores/postgres/table/statements.js'
import { RECORD_TABLES, Tables } from '../../../src/stores/postgres/table/tables.js'
import type { Message } from '../../../src/stores/sql-table/client.js'

/** Returns the arguments of the last query. The message is sent twice, because the first inspects the session. */
async function sent(message: Message, send = preparingSender()): Promise<[text: string, values?: string[]]> {
  const queries: [string, string[]?][] = []
  const client = {
    async query(...args: [string, string[]?]) {
      queries.push(args)
      return [{ rows: [] }]
    },
  }
  for (let i = 0; i < 2; i++) await send(client, message)
  return queries[1]
}

const commandsOf = async (message: Message) => (await sent(message))[0].split('; ').slice(1)
const isPrepared = async (sql: Sql) => /^prepare /.test((await commandsOf([withValues(sql, ['aa'])]))[0] ?? '')

test('a statement on leases is prepared if it finds its rows by their IDs', async () => {
  const { acquire, handOver, owned: _, lockOwned: __, ...others } = tableStatements('s')
  for (const sql of [acquire, handOver].flatMap(Object.values).flatMap(Object.values)) assert.ok(await isPrepared(sql))
  const prepared: string[] = []
  for (const [name, sql] of Object.entries(others)) if (await isPrepared(sql)) prepared.push(name)
  assert.deepEqual(
    prepared.sort(),
    'check findLocked free keep raiseFloors read release releaseForReuse renew reserve revoke transfer'.split(' '),
  )
})

test('of the statements on records, only the write is prepared', async () => {
  const seen: Message[] = []
  async function run(sql: Sql, values = []) {
    seen.push([withValues(sql, values)])
    return []
  }
  const { owned: filter, lockOwned: lock } = tableStatements('s')
  const ownership = { columns: [], valuesOf: () => [], filter, lock }
  const records = new PostgresRecords(new Tables({ run }, 's', RECORD_TABLES), ownership)
  const key = { namespace: 'n', name: 'k' }
  await records.write([{ key, value: 'Zz??>>', retainMs: 1 }])
  await records.read([{ key }])
  await records.peek([key])
  await records.page({ valuePrefix: '', after: '', rows: 1 })
  await records.prune(1)
  const verbs = await Promise.all(seen.map(async (message) => (await commandsOf(message))[0].split(' ')[0]))
  assert.deepEqual(verbs, ['prepare', 'with', 'with', 'with', 'delete'])
})

test('the records that come with a prepared grant are read unprepared, and each statement has its values', async () => {
  const claim = { key: { namespace: 'n', name: 'k' }, owner: 'o', readAhead: [] }
  const commands = await commandsOf(withReads('s', [claim], withValues(byId('update $1'), ['aa'])))
  assert.deepEqual(
    commands.map((each) => each.split(' ')[0]),
    ['prepare', 'execute', 'prepare', 'execute', 'select'],
  )
  assert.match(commands[3], /\('aa'\)$/)
  assert.doesNotMatch(commands[4], /'aa'|\$\d/)
})

test('a value that is not encoded as its statement declares stays out of the text', async () => {
  const [hex, base64] = [byId("update 'base64' $1"), byId('update $1', { hasBase64: true })]
  for (const send of [preparingSender(), sendUnprepared])
    for (const [sql, value] of [
      [hex, 'Zz'],
      [base64, "it's"],
    ] as const) {
      const statement = withValues(sql, [value])
      assert.deepEqual(await sent([statement], send), [statement.text, [value]])
      assert.ok(!(await sent([withValues(hex, ['aa']), statement], send))[0].includes(value))
    }
})
