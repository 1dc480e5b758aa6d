/** Reads the records that a batch of claims asks for, in the same message as its grants. */
import type { Claim } from '../../../store.js'
import { type GrantRecords, keysToRead } from '../../shared/read-ahead.js'
import { MAX_RECORD_BATCH } from '../../shared/record-table.js'
import type { Message, Statement } from '../../sql-table/client.js'
import { quoteSchema } from '../schema.js'
import { fromBase64, identify, rowId, toColumns, VALUE_AS_BASE64 } from './encoding.js'
import { array, NOW } from './statements.js'

export type RecordRow = ['record', claim: number, position: number, value: string | null]

/**
 * Adds the reads to an acquire statement. They need a statement of their own, because a snapshot precedes the locks of
 * its statement. Above `read committed` it is the same snapshot, so nothing is read. The first statement waits for a
 * locked record table before the grants lock any row.
 */
export function withReads(schema: string, batch: readonly Claim[], grant: Statement): Message {
  const reads = batch
    .map((claim, i) => keysToRead(claim).map((key, position) => [...identify(claim), rowId(key), i, position]))
    .filter((each) => each.length > 0)
    .slice(0, MAX_RECORD_BATCH)
  const columns = toColumns(reads.flat())
  const records = `${quoteSchema(schema)}.lease_records`
  const read = `select json_build_array('record', claim::int, place::int, (
      select ${VALUE_AS_BASE64} from ${records} where id = decode(r.record, 'hex') and expires_at > ${NOW}
    ))::text as result
    from unnest(${columns.map((_, n) => array(n + 1)).join(', ')}) r(lease, owner, record, claim, place)
    where current_setting('transaction_isolation') = 'read committed'
      and decode(r.owner, 'hex') = (select owner from ${quoteSchema(schema)}.leases where id = decode(r.lease, 'hex'))`
  return [
    { text: `select from ${records} limit 0`, isPreparable: true },
    grant,
    { text: read, values: columns.map(String) },
  ]
}

export function recordsOf(rows: readonly RecordRow[], index: number): GrantRecords {
  const records: string[][] = []
  for (const [, claim, position, value] of rows)
    if (claim === index) records[position] = value === null ? [] : [fromBase64(value)]
  return records
}
