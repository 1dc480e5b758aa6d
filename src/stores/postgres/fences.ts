/** The one table of the store: a few rows that outlive every lease. Made by the first acquisition, never by who only looks. */

import { type StoreError, StoreUnsafeError } from '../../errors.js'
import { forAudience } from '../../util/message-style.js'
import type { Statement } from '../sql-session/backend.js'
import { sqlStateOf } from './errors.js'

type Run = (statement: Statement) => Promise<string>

/**
 * `bucket` 0 to 63: the largest fence of the keys that share it. Below 0: a timeline of the server, and when it was first seen, in µs. Everybody who may
 * connect may use it, as everybody may take advisory locks; and an owner of the database can dump it.
 */
const CREATE = [
  'create schema if not exists holdfast',
  'create table if not exists holdfast.fences (bucket smallint primary key, step integer not null, fence bigint not null) with (fillfactor = 50)',
]
const GRANT = ['grant usage on schema holdfast to public', 'grant select, insert, update on holdfast.fences to public']

const RIGHTS = `select coalesce((select (has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
    and has_table_privilege(c.oid, 'insert') and has_table_privilege(c.oid, 'update'))::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = 'holdfast' and c.relname = 'fences'), 'missing')`

/** @throws StoreUnsafeError with what an administrator has to run. */
export async function needFences(run: Run, place: string): Promise<void> {
  const rights = await run({ text: RIGHTS })
  if (rights === 'true') return
  const lacks = (lines: readonly string[], what: string, cause?: unknown) =>
    new StoreUnsafeError(
      `${place}: ${what}; somebody who may has to run: ${lines.map((line) => `${line};`).join(' ')} (or do without fences: ${forAudience({ library: "fencing: 'none'", cli: '?fencing=none' })})`,
      { cause },
    )
  if (rights !== 'missing') throw lacks(GRANT, 'its user may not use the table of fences')
  try {
    await run({ text: [...CREATE, ...GRANT].join('; ') })
  } catch (error) {
    // Somebody else may have made it at the same time.
    if ((await run({ text: RIGHTS })) === 'true') return
    if (sqlStateOf((error as StoreError).cause) !== '42501') throw error
    throw lacks([...CREATE, ...GRANT], 'there is no table for fences, and its user may not create it', error)
  }
}

/** It was there: somebody has dropped it, or taken the right to it. */
export const lacksFences = (error: unknown): boolean =>
  ['42P01', '3F000', '42501'].includes(sqlStateOf((error as StoreError)?.cause) ?? '')

/** A promoted standby is old, and yet knows no lock of the primary's before it. When this timeline was first seen, where there was another, in ms. */
export async function promotedAt(run: Run, timeline: number): Promise<number | null> {
  const bucket = -Math.min(timeline, 32_767)
  const seen = () =>
    run({
      text: `select coalesce((select fence from holdfast.fences where bucket = ${bucket})::text, '-')
        || ' ' || exists(select from holdfast.fences where bucket < 0 and bucket <> ${bucket})`,
    })
  let answer = await seen()
  if (answer.startsWith('-')) {
    const now = '(extract(epoch from clock_timestamp()) * 1000000)::bigint'
    await run({
      text: `insert into holdfast.fences (bucket, step, fence) values (${bucket}, 0, ${now}) on conflict do nothing`,
    })
    answer = await seen()
  }
  const [sinceUs, hadAnother] = answer.split(' ')
  return hadAnother === 'true' ? Number(sinceUs) / 1_000 : null
}
