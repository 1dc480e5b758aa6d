/** What the benchmarks of `each()` have in common. */
import assert from 'node:assert/strict'
import type { PostgresServer } from '../../test/support/servers/postgres.js'

/** It has no unique index, so an item that is done twice leaves two rows. */
export const CREATE_INVOICES = 'CREATE TABLE invoices (id integer NOT NULL)'

export async function assertEachDoneOnce(server: PostgresServer, items: number, name: string): Promise<void> {
  const counts = await server.sql('SELECT unnest(ARRAY[count(*), count(DISTINCT id)]) FROM invoices')
  assert.deepEqual(counts.map(Number), [items, items], `${name} must do each item once`)
}

export function parseItems(text: string, least: number): number {
  if (/^\d+$/.test(text) && Number(text) >= least) return Number(text)
  throw new Error(`--items must be an integer of at least ${least}, but got ${JSON.stringify(text)}`)
}

export function parseOnly<Id extends string>(text: string | undefined, ids: readonly Id[]): readonly Id[] {
  const unknown = text?.split(',').find((id) => !ids.includes(id as Id))
  if (unknown === undefined) return (text?.split(',') as Id[] | undefined) ?? ids
  throw new Error(`--only must name some of ${ids.join(', ')}, but got ${JSON.stringify(unknown)}`)
}
