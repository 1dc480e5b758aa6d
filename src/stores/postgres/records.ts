/** The record table, for both kinds of lease. */
import type { Key } from '../../store.js'
import { MAX_RECORD_READS } from '../shared/record-listing.js'
import type {
  AccessProblem,
  PageRequest,
  RecordPage,
  RecordRef,
  RecordTable,
  RecordWrite,
} from '../shared/record-table.js'
import { quoteSchema } from './schema.js'
import { fromBase64, rowId, toBase64, toColumns, toHex, VALUE_AS_BASE64, type Values } from './table/encoding.js'
import { byId } from './table/sql.js'
import { DURABLE, fromNow, ID_LIST, NOW, requests, XID } from './table/statements.js'
import { isTableMissing, type Tables } from './table/tables.js'

/** How a statement proves that its lease is held. */
export interface Ownership {
  /** The names of the values that `valuesOf` returns. */
  readonly columns: readonly string[]
  valuesOf(request: RecordRef): Values
  /** Builds a query for the rows of the FROM item `requests` whose leases are held. */
  filter(requests: string): string
  /** Like `filter`, but the keys cannot change hands until the commit. */
  lock(requests: string): string
  /** Proves the commit, if the connection may be inside a transaction. */
  confirm?(xid: string): Promise<void>
}

export class PostgresRecords implements RecordTable {
  readonly #tables: Tables
  readonly #name: string
  readonly #ownership: Ownership

  constructor(tables: Tables, ownership: Ownership) {
    this.#tables = tables
    this.#name = `${quoteSchema(tables.schema)}.lease_records`
    this.#ownership = ownership
  }

  async read(batch: readonly RecordRef[]): Promise<(string[] | null)[]> {
    const { columns, valuesOf, filter } = this.#ownership
    const rows = await this.#tables
      .runOrCreate<[position: number, value: string | null]>(
        `select json_build_array(i, (
          select ${VALUE_AS_BASE64} from ${this.#name} where id = owned.id and expires_at > ${NOW}
        ))::text as result from (${filter(requests(...columns))}) owned`,
        toColumns(batch.map((each) => [rowId(each.recordKey ?? each.key), ...valuesOf(each)])),
      )
      // Without a lease table, no lease is held.
      .catch((error: unknown) => (isTableMissing(error) ? [] : Promise.reject(error)))
    const values = new Map(rows.map(([position, value]) => [position - 1, value === null ? [] : [fromBase64(value)]]))
    return batch.map((_, i) => values.get(i) ?? null)
  }

  async peek(keys: readonly Key[]): Promise<string[][]> {
    const ids = keys.map(rowId)
    const rows = await this.#tables.read<[id: string, value: string]>(
      `select json_build_array(encode(id, 'hex'), ${VALUE_AS_BASE64})::text as result
      from ${this.#name} where id = any(${ID_LIST}) and expires_at > ${NOW}`,
      [ids.join()],
    )
    const values = new Map(rows.map(([id, value]) => [id, [fromBase64(value)]]))
    return ids.map((id) => values.get(id) ?? [])
  }

  async page({ valuePrefix, valueField, after, rows }: PageRequest): Promise<RecordPage> {
    const { marker = '', prefix: text = '' } = valueField ?? {}
    const prefix = "decode($2::text, 'hex')"
    const contains = (n: number) => `position(decode($${n}::text, 'hex') in value) > 0`
    const matches = `expires_at > ${NOW} and substr(value, 1, length(${prefix})) = ${prefix}
      and (${contains(4)} or not ${contains(3)})`
    // The last row that is examined is returned even if it does not match, because the next page starts there.
    // The subquery hides the limit from the planner, which would sort the whole table if it believed it to be small.
    const found = await this.#tables.read<[id: string, value: string | null, isLast: boolean]>(
      `select json_build_array(encode(id, 'hex'), ${VALUE_AS_BASE64}, n = ${rows})::text as result from (
        select id, case when ${matches} then value end as value, row_number() over (order by id) as n
        from ${this.#name} where id > decode($1::text, 'hex') order by id limit (select ${rows})
      ) examined where value is not null or n = ${rows} order by id limit ${MAX_RECORD_READS}`,
      [after, ...[valuePrefix, marker, marker + text].map(toHex)],
    )
    const [id = null, , isLast] = found.at(-1) ?? []
    return {
      values: found.flatMap(([, value]) => (value === null ? [] : [fromBase64(value)])),
      next: isLast || found.length === MAX_RECORD_READS ? id : null,
    }
  }

  async write(batch: readonly RecordWrite[]): Promise<boolean[]> {
    const { columns, valuesOf, lock, confirm } = this.#ownership
    const text = `insert into ${this.#name} (id, value, expires_at)
      select id, decode(coalesce(value, ''), 'base64'), ${fromNow('ms')}
      from (${lock(requests('value', 'ms', ...columns))}) owned
      on conflict (id) do update set value = excluded.value, expires_at = excluded.expires_at
      returning json_build_array(encode(id, 'hex'), ${XID}, ${DURABLE})::text as result`
    const rows = await this.#tables.runOrCreate<[id: string, xid: string]>(
      byId(text, { hasBase64: true }),
      toColumns(batch.map((each) => [rowId(each.key), toBase64(each.value), each.retainMs, ...valuesOf(each)])),
    )
    if (rows[0]) await confirm?.(rows[0][1])
    const written = new Set(rows.map(([id]) => id))
    return batch.map(({ key }) => written.has(rowId(key)))
  }

  checkAccess(): Promise<AccessProblem | null> {
    return this.#tables.checkAccess()
  }

  async prune(limit: number): Promise<number> {
    const text = `delete from ${this.#name} where id = any(array(
        select id from ${this.#name} where expires_at <= now()
        order by expires_at limit $1::text::int for update skip locked))
      returning 'true'::text as result`
    return (await this.#tables.run(text, [limit])).length
  }
}
