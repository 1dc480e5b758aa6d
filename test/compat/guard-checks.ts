/** What must hold when one version of a fencing guard opens a resource that the other version wrote. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type * as Fencing from '../../src/fencing/index.js'
import { markerChecks } from './marker-checks.js'
import { BOTH_ORDERS, current, handovers, orderName, previous, releasesSince } from './versions.js'

interface Resource {
  write(lease: Fencing.Fenced, value: string): unknown
  read(): unknown
}

/** `open` is called once for each version with the same `name`, which is a valid SQL identifier. */
export function guardChecks(
  kind: string,
  open: (fencing: typeof Fencing, name: string) => Promise<Resource> | Resource,
): void {
  for (const [writer, successor] of handovers()) {
    test(`${kind}: written by ${writer.name}, continued by ${successor.name}`, async () => {
      const name = `${kind}_${orderName([writer, successor])}`.toLowerCase()
      // As large as the fences of a store that derives them from its clock.
      const lease = (step: bigint) => ({ key: `${name}/{\u00e9}`, fence: 2n ** 51n + step, scope: 'scope' })
      const [firstApi, secondApi] = [await writer.load('./fencing'), await successor.load('./fencing')]
      const first = await open(firstApi, name)
      await first.write(lease(1n), 'first')
      const second = await open(secondApi, name)
      await assert.rejects(async () => second.write(lease(0n), 'stale'), secondApi.isStaleFence)
      assert.equal(await second.read(), 'first')
      await second.write(lease(1n), 'same holder')
      await second.write(lease(2n), 'second')
      const [last, lastApi] = [previous, current].includes(writer) ? [first, firstApi] : [second, secondApi]
      await assert.rejects(async () => last.write(lease(1n), 'stale'), lastApi.isStaleFence)
      assert.equal(await last.read(), 'second')
    })
  }
}

interface Database {
  readonly dialect: Fencing.SqlDialect
  /** Runs statements on one connection, and returns the first column of the last result. */
  sql(...statements: readonly string[]): Promise<string[]>
  readonly run: Fencing.Run
  /** Calls `work` in a transaction. Without it, `run` is used. */
  transaction?(work: (run: Fencing.Run) => Promise<void>): Promise<void>
  /** Runs a statement under the dialect's own guard. */
  guarded(fencing: typeof Fencing, lease: Fencing.Fenced, statement: string): unknown
  /** The same under `once()`. */
  once(
    fencing: typeof Fencing,
    lease: Fencing.Fenced | Fencing.FencedGroup,
    id: Fencing.WorkId,
    statement: string,
    options?: Fencing.GuardOptions,
  ): Promise<Fencing.GuardOnceResult<unknown>> | Fencing.GuardOnceResult<unknown>
}

export function sqlGuardChecks(database: Database): void {
  const { dialect, sql, run, guarded, once, transaction = (work) => work(run) } = database
  const openTable = async (table: string, columns = '') => {
    await sql(`CREATE TABLE IF NOT EXISTS ${table} (id INTEGER PRIMARY KEY, value TEXT${columns})`)
    const isNew = (await sql(`SELECT id FROM ${table}`)).length === 0
    if (isNew) await sql(`INSERT INTO ${table} (id) VALUES (1)`)
    return { isNew, read: async () => (await sql(`SELECT value FROM ${table}`))[0] }
  }

  guardChecks(`${dialect}Guard`, async (fencing, table) => ({
    ...(await openTable(table)),
    write: (lease, value) => guarded(fencing, lease, `UPDATE ${table} SET value = '${value}'`),
  }))

  for (const order of BOTH_ORDERS)
    test(`${order[1].name} honours the tokens of once() in ${order[0].name}, and keeps its markers`, async () => {
      const [first, second] = [await order[0].load('./fencing'), await order[1].load('./fencing')]
      const table = `marked_${orderName(order)}`
      const { read } = await openTable(table)
      const lease = (fence: bigint) => ({ key: table, fence })
      const append = (mark: string) =>
        `UPDATE ${table} SET value = ${dialect === 'mysql' ? `CONCAT(value, '${mark}')` : `value || '${mark}'`}`
      const ids = [{ plannedAt: new Date() }, 'a name']
      await guarded(second, lease(1n), `UPDATE ${table} SET value = 'a'`)
      for (const id of ids) await once(first, lease(2n), id, append('b'))
      await assert.rejects(async () => guarded(second, lease(1n), append('stale')), second.isStaleFence)
      for (const id of [...ids, 'another name'])
        await assert.rejects(async () => once(second, lease(1n), id, append('stale')), second.isStaleFence)
      await guarded(second, lease(3n), append('c'))
      await transaction((run) => second.checkFence(lease(4n), { dialect, run }))
      await assert.rejects(async () => once(first, lease(3n), 'another name', append('stale')), first.isStaleFence)
      for (const id of ids) await once(first, lease(5n), id, append('repeated'))
      // A call that skips its work still records its token.
      await assert.rejects(async () => guarded(second, lease(4n), append('stale')), second.isStaleFence)
      assert.equal(await read(), 'abbc')
    })

  markerChecks(database)

  guardChecks('checkFence', async ({ checkFence, fenceMigration }, table) => {
    await sql(...fenceMigration({ dialect }).up)
    return {
      ...(await openTable(table)),
      write: (lease, value) =>
        transaction((run) => checkFence(lease, { dialect, run })).then(() =>
          sql(`UPDATE ${table} SET value = '${value}'`),
        ),
    }
  })

  guardChecks('rowGuard', async ({ rowGuard }, table) => ({
    ...(await openTable(table, ', lock_version BIGINT NOT NULL DEFAULT 0')),
    write: (lease, value) => rowGuard({ dialect, run, table }).update(lease, { id: 1 }, { value }),
  }))

  guardChecks('triggers', async ({ fenceMigration }, table) => {
    const { isNew, read } = await openTable(table)
    // SQLite cannot add the column a second time.
    if (isNew || dialect !== 'sqlite') await sql(...fenceMigration({ dialect, table }).up)
    return { read, write: ({ fence }, value) => sql(`UPDATE ${table} SET value = '${value}', lock_version = ${fence}`) }
  })

  for (const release of releasesSince()) {
    test(`current undoes a migration of ${release.name}`, async () => {
      const table = `undone_${release.name}`
      const { read } = await openTable(table)
      await sql(...(await release.load('./fencing')).fenceMigration({ dialect, table }).up)
      await sql(...(await current.load('./fencing')).fenceMigration({ dialect, table }).down)
      await sql(`UPDATE ${table} SET value = 'unguarded'`)
      assert.equal(await read(), 'unguarded')
      await assert.rejects(sql(`SELECT lock_version FROM ${table}`), /lock_version/)
    })
  }
}
