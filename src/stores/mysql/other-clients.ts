/** Finds live clients that use the other kind of locks. Tables alone are no evidence. */

import { describeSessionClients, describeTableClients, type Mismatch, type Usage } from '../shared/other-clients.js'
import type { Executor } from '../sql-session/operations.js'
import { brief } from './brief.js'
import { lockOf } from './keys.js'
import { HAS_SESSION_CLIENTS } from './lock-kinds.js'
import type { TableExecutor } from './table/executor.js'
import { findHeldNamespace, LEASES } from './table/statements.js'

export async function findTableMismatches(executor: TableExecutor, usage: Usage): Promise<Mismatch[]> {
  const areHeld = usage.keys.map((key) => `IS_USED_LOCK('${lockOf(key).id}') IS NOT NULL`)
  // The result has a digit for each condition.
  const [[found] = []] = await executor.select(`SELECT CONCAT(${[...areHeld, HAS_SESSION_CLIENTS].join(', ')}) AS a`)
  const held = usage.keys.filter((_, index) => found?.[index] === '1')
  return describeSessionClients('named locks', usage, held, found?.at(-1) === '1')
}

export async function findSessionMismatches(session: Executor, { namespaces }: Usage): Promise<string[]> {
  const hex = await session.run({ text: brief(findHeldNamespace(namespaces)) })
  return hex ? [describeTableClients(LEASES, Buffer.from(hex, 'hex').toString(), 'kind of locks')] : []
}
