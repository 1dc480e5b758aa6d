/** Refuses the result of a callback whose statements would never run, so that no marker commits without its work. */
import { isGeneratorObject, isSet } from 'node:util/types'
import { isAnyPromise } from '../../util/any-promise.js'

const ITERATOR_HELPER: object = Object.getPrototypeOf([].values().drop(0))

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null

const itemsOf = (value: unknown): unknown[] | undefined =>
  Array.isArray(value) ? Object.values(value) : isSet(value) ? [...value] : undefined

/** Returns the value itself, or the items of its arrays and Sets at any depth. */
function leavesOf(result: unknown): unknown[] {
  const values = new Set([result])
  for (const value of values) for (const item of itemsOf(value) ?? []) if (isObject(item)) values.add(item)
  return [...values].filter((value) => !Array.isArray(value) && !isSet(value))
}

function describe(value: unknown): string | undefined {
  if (!isObject(value)) return undefined
  const has = (...names: string[]) => names.every((name) => typeof value[name] === 'function')
  try {
    if (isGeneratorObject(value) || Object.prototype.isPrototypeOf.call(ITERATOR_HELPER, value))
      return 'a generator or a lazy iterator. Run its statements in the callback'
    // A thenable that is not a promise is a query builder, as in Knex. It runs each time that it is awaited, and may
    // have run already, so the guard cannot await it here.
    if (has('then') && !isAnyPromise(value))
      return 'query builders in an array. Return Promise.all(items), or nothing if they have run'
    // The builders of Kysely, and those of TypeORM and MikroORM.
    if (has('execute', 'compile') || has('execute', 'getQuery')) return 'a query builder. Call its execute()'
    // The builders of Prisma 8, and the plans that they build.
    if (has('build', 'annotate') || (Object.hasOwn(value, 'ast') && Object(value.meta).storageHash))
      return 'a query plan or its builder. Pass the plan to execute()'
  } catch {
    // The value is a proxy that throws when an unknown member is read, so it is none of these.
  }
  return undefined
}

function assertLeavesHaveRun(leaves: readonly unknown[]): void {
  const what = leaves.values().map(describe).find(Boolean)
  if (what) throw new TypeError(`the write was rolled back, because its callback returned ${what}`)
}

export const assertHasRun = (result: unknown): void => assertLeavesHaveRun(leavesOf(result))

/** Like {@link assertHasRun}, but also waits for the promises in an array, as `items.map(async ...)` returns them. */
export async function finishResult<T>(work: PromiseLike<T> | T): Promise<T> {
  const result = await work
  const leaves = leavesOf(result)
  const rests = await Promise.allSettled(leaves.filter(isAnyPromise).map(finishResult))
  for (const rest of rests) if (rest.status === 'rejected') throw rest.reason
  assertLeavesHaveRun(leaves)
  return result
}
