/**
 * Watches the statements of a PostgreSQL connection during the callback of `once()`. The cursor that forbids a commit
 * costs a round trip through an ORM, so a tap declares it only before a statement that could need it. A savepoint
 * counts too, because a rollback to it would close a cursor that was declared later. A needless match refuses nothing.
 */
import { isRejection } from '../classify.js'
import { forbidCommit, OWN_CURSOR } from '../early-commit.js'
import { mayControlTransaction } from '../session-changes.js'
import type { Any } from './clients.js'

export interface Tap {
  /** Whether the transaction is known to be the same, to have had no failure, and to have no cursor of the guard's. */
  isIntact(): boolean
  /** Stops watching at once. The result settles when the tap's own statement, if any, has been answered. */
  remove(): Promise<unknown> | undefined
}

/** Replaces a method until the result is called. The connection outlives the transaction, so it must be restored. */
function replace(target: Any, name: string, replacement: (send: Any, args: Any[]) => unknown): () => void {
  const own = Reflect.getOwnPropertyDescriptor(target, name)
  const send = target[name].bind(target)
  let isRemoved = false
  const method = (...args: Any[]) => (isRemoved ? send(...args) : replacement(send, args))
  target[name] = method
  return () => {
    isRemoved = true
    if (target[name] === method)
      void (own ? Reflect.defineProperty(target, name, own) : Reflect.deleteProperty(target, name))
  }
}

/** Taps a client of `pg`, which also shows the statements of a helper that has taken the client from its ORM. */
export function tapPg(client: Any): Tap | undefined {
  // The tap sends two statements at once, which needs the query queue that pg 9 will drop. Without a tap, the guard
  // declares the cursor before the callback.
  if (typeof client?.query !== 'function' || !Array.isArray(client._queryQueue ?? client.queryQueue)) return undefined
  let isDoubtful = false
  let isRemoved = false
  let declaring: Promise<unknown> | undefined
  // The replies also show a statement that was sent through a reference to `query` from before the tap.
  function onComplete({ text }: Any): void {
    isDoubtful ||= /^(?:COMMIT|ROLLBACK|BEGIN|START)/.test(text)
  }
  function remove(): Promise<unknown> | undefined {
    isRemoved = true
    stopQueries()
    client.connection?.off?.('commandComplete', onComplete)
    return declaring
  }
  client.connection?.on?.('commandComplete', onComplete)
  // If the server refuses the cursor, the transaction has failed. If the driver refuses it, or drops it after
  // `query_timeout`, the transaction can still commit, so the tap must watch the next statement too.
  function onFailure(error: unknown): void {
    if (!isRemoved && !isRejection('postgres', error)) stopQueries = replace(client, 'query', onQuery)
  }
  function onQuery(send: Any, args: Any[]): unknown {
    const [query] = args
    if (mayControlTransaction(typeof query === 'string' ? query : (query?.text ?? query?.cursor?.text))) {
      isDoubtful = true
      // The driver keeps the order. If this throws, the statement is not sent, and the tap stays.
      declaring = Promise.resolve(send(forbidCommit(OWN_CURSOR))).catch(onFailure)
      // After a ROLLBACK, the connection may soon have another user.
      stopQueries()
    }
    return send(...args)
  }
  let stopQueries = replace(client, 'query', onQuery)
  // In a pipeline, the status may not yet include the last statement.
  const isSettled = () => client.readyForQuery && client._queryable && !client.pipeline
  return { remove, isIntact: () => !isDoubtful && isSettled() === true && client.getTransactionStatus?.() === 'T' }
}

/** Taps the connection of a Kysely transaction, which hides the driver's replies. Kysely sends its own COMMIT there. */
export async function tapKysely(transaction: Any): Promise<Tap> {
  const connection = await transaction.getExecutor().provideConnection(async (each: unknown) => each)
  let declaring: Promise<unknown> | undefined
  // As in `tapPg()`, only a refusal by the server makes the transaction fail.
  function onFailure(error: unknown): void {
    if (isRejection('postgres', error)) return
    declaring = undefined
    throw error
  }
  const remove = replace(connection, 'executeQuery', async (send, args) => {
    const [query] = args
    if (mayControlTransaction(query.sql)) {
      declaring ??= send({ ...query, sql: forbidCommit(OWN_CURSOR), parameters: [] }).catch(onFailure)
      await declaring
      remove()
    }
    return send(...args)
  })
  return { remove: () => void remove(), isIntact: () => false }
}
