/**
 * Named locks have no labels, but readers must tell another reader from a writer, or they queue behind each other for
 * good. A connection therefore holds a second lock, its mark, around each lock that it holds for a passing reader.
 * These are SQL expressions. A missing or leftover mark affects only fairness.
 */
import { PASSING_READER } from '../../../util/reserved-names.js'

/** A lock, and the label of the lease that it is for. */
export interface LabelledLock {
  readonly id: string
  readonly leaseLabel?: string | undefined
}

export const needsMark = ({ leaseLabel }: Pick<LabelledLock, 'leaseLabel'>): boolean => leaseLabel === PASSING_READER

const markOf = (id: string, connection = 'CONNECTION_ID()'): string =>
  `CONCAT('hf-reader:${id.slice(3, 35)}:', ${connection})`

/** Never takes the mark twice, because each `GET_LOCK` needs a release of its own. */
export const mark = (id: string): string => `IF(IS_FREE_LOCK(${markOf(id)}), GET_LOCK(${markOf(id)}, 0), 1)`

export const unmark = (id: string): string => `RELEASE_LOCK(${markOf(id)})`

/** Evaluates `sql`, and yields the empty string. */
const discard = (sql: string): string => `LEFT('', IFNULL(${sql}, 0))`

/** Wraps `sql`, which takes or releases the lock. A reader has its mark before, and afterwards if it has the lock. */
export function withMark(lock: LabelledLock, sql: string): string {
  if (!needsMark(lock)) return sql
  const cleanUp = `IF(IS_USED_LOCK('${lock.id}') = CONNECTION_ID(), 0, ${unmark(lock.id)})`
  return `CONCAT(${discard(mark(lock.id))}, IFNULL(${sql}, ''), ${discard(cleanUp)})`
}

const holderOf = (id: string): string => `IFNULL(IS_USED_LOCK('${id}'), 0)`

/** Yields three IDs for {@link parseHolder}, with 0 for none. The lock can change hands between them. */
export const readHolder = (id: string): string =>
  `CONCAT_WS(' ', ${holderOf(id)}, IFNULL(IS_USED_LOCK(${markOf(id, holderOf(id))}), 0), ${holderOf(id)})`

/** Returns `null` if the lock was free, or changed hands so that the absence of a mark says nothing. */
export function parseHolder(text: string): { readonly pid: string; readonly isReader: boolean } | null {
  const [before = '0', marked = '0', after] = text.split(' ')
  if (marked !== '0') return { pid: marked, isReader: true }
  return before === '0' || before !== after ? null : { pid: before, isReader: false }
}
