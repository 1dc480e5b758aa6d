/**
 * Watches the statements of a PostgreSQL connection during the callback of `once()`. The cursor that forbids a commit
 * costs a round trip through an ORM, so a tap declares it only before a statement that could end the transaction. It
 * also does so before a savepoint, because a rollback to that would close a cursor that was declared later. Declaring
 * the cursor needlessly costs only the round trip.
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

/** Taps a client of `pg`. That includes the statements of code that takes the client from the ORM and uses it. */
export function tapPg(client: Any): Tap | undefined {
  // The tap sends two statements at once, which needs the query queue that pg 9 will drop. Without a tap, the guard
  // declares the cursor before the callback.
  if (typeof client?.query !== 'function' || !Array.isArray(client._queryQueue ?? client.queryQueue)) return undefined
  let isDoubtful = false
  let isRemoved = false
  let declaring: Promise<unknown> | undefined
  // Code that saved a reference to `query` earlier bypasses the tap. The server's replies still show whether such a
  // statement has ended or begun a transaction.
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
      // The driver's queue sends the DECLARE before the callback's statement, so it need not be awaited. If `send`
      // throws, the callback's statement is not sent either, and the tap stays in place.
      declaring = Promise.resolve(send(forbidCommit(OWN_CURSOR))).catch(onFailure)
      // Stop watching now. The statement may be a ROLLBACK, after which the connection can soon have another user.
      stopQueries()
    }
    return send(...args)
  }
  let stopQueries = replace(client, 'query', onQuery)
  // The transaction status is reliable only on an idle client. In pipeline mode, it may lag behind the last statement.
  const isSettled = () => client.readyForQuery && client._queryable && !client.pipeline
  return { remove, isIntact: () => !isDoubtful && isSettled() === true && client.getTransactionStatus?.() === 'T' }
}

/**
 * Taps the connection of a Kysely transaction. Kysely hides the driver's replies, so this tap never reports that the
 * transaction is intact. Kysely's own COMMIT uses the same connection, so the tap must be removed before that.
 */
export async function tapKysely(transaction: Any): Promise<Tap> {
  const connection = await transaction.getExecutor().provideConnection(async (each: unknown) => each)
  let declaring: Promise<unknown> | undefined
  // If the server refuses the cursor, the transaction has failed and cannot commit. After any other error it still can,
  // so the callback's statement fails, and the next one declares the cursor again.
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
