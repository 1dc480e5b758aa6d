/** Guards for clients that have a pool: each write is a transaction on a connection of its own. */
import { AsyncLocalStorage } from 'node:async_hooks'
import * as check from '../../util/validate.js'
import {
  checkedGuardOptions,
  checkName,
  type Fenced,
  type GuardOptions,
  type Presented,
  presentedBy,
} from '../fenced.js'
import { waitToRetry } from '../retry.js'
import { raiseFence } from './check-fence.js'
import { createTable, FENCE_TABLE } from './fence-table.js'
import type { SqlDialect, Statement } from './statement.js'

export interface SqlGuardOptions extends GuardOptions {
  /** Where the fences are kept; made at the first use. Default `holdfast_fences`. */
  readonly table?: string
}

export interface SqlGuard<Client> {
  /**
   * Raises the resource's fence to that of the lease. Call it before the first read of what the lease protects: otherwise an older
   * holder's write that is still on its way can land between your read and your write, and its acknowledged update is lost.
   * @throws {StaleFenceError} when a later holder has been here.
   */
  advance(lease: Fenced): Promise<void>
  /**
   * Runs `write` in a transaction that first checks the lease's fence: an equal or higher one is accepted, a lower one never. Resolves
   * with what `write` resolved with, once that is committed. When it rejects, nothing is written, unless the connection broke in the
   * moment of the commit.
   * The dangerous case: writes that do not go through the client that `write` is given, or that it does not await, are not in the
   * transaction, and not guarded.
   * @throws {StaleFenceError} with nothing written, when a later holder has been here.
   */
  write<T>(lease: Fenced, write: (client: Client) => Promise<T> | T): Promise<T>
}

/** One connection out of the pool. */
export interface Session<Client> {
  readonly client: Client
  /** Rejects when the connection breaks, or the server ends it. */
  readonly broken: Promise<never>
  run(statement: Pick<Statement, 'sql' | 'params'>): Promise<unknown>
  begin(): Promise<void>
  /** @throws where the transaction had ended before, and took its writes along or left them unguarded. */
  commit(): Promise<void>
  /** Gives it back, or ends it where it is of no use any more. */
  end(isBroken: boolean): Promise<void> | void
}

type Listener = (error: Error) => void
export interface Listenable {
  on(event: 'error', listener: Listener): unknown
  off(event: 'error', listener: Listener): unknown
}

/** Without a listener, what a broken connection says would end the process. */
export function breaksOf(client: Listenable): { readonly broken: Promise<never>; readonly forget: () => void } {
  let hear: Listener = () => {}
  const broken = new Promise<never>((_, reject) => {
    hear = reject
  })
  broken.catch(() => {})
  client.on('error', hear)
  return { broken, forget: () => void client.off('error', hear) }
}

export interface Port<Client> {
  readonly dialect: SqlDialect
  readonly pool: object
  readonly schema: string | undefined
  connect(): Promise<Session<Client>>
  /** `missing`: there is no table of fences yet · `again`: the server gave up on one of several transactions. */
  reasonOf(error: unknown): 'missing' | 'again' | null
}

/** For who finds at the end that the transaction is another one, or none. */
export const endedBefore = (how: string, rest: string, cause: unknown): Error =>
  new Error(`the transaction ended before its time, ${how}: what came before that may stay, and ${rest}`, {
    cause,
  })

/** The writes around the present one: it would wait for them, and they for it. */
const around = new AsyncLocalStorage<readonly Around[]>()
interface Around {
  readonly pool: object
  readonly mark: string
}

/** The work may wait for others who wait for this connection: it is not waited for. */
const endedMeanwhile = (cause: Error): never => {
  throw new Error(
    `the connection ended in the midst of the write, and nothing was written: ${cause.message} (the server ends it after idleMs without a statement)`,
    { cause },
  )
}

const ATTEMPTS = 5
const ROLLBACK = { sql: 'ROLLBACK', params: [] }

export function pooledGuard<Client>(port: Port<Client>, where: string, options: SqlGuardOptions): SqlGuard<Client> {
  checkedGuardOptions(where, options, ['table', 'schema', 'idleMs'])
  const { table = FENCE_TABLE } = options
  checkName('table', table)
  const { dialect, pool, schema } = port
  const place = { table, schema }

  async function create(session: Session<Client>): Promise<void> {
    try {
      await session.run({ sql: createTable(dialect, place), params: [] })
    } catch (error) {
      // Two at once: the other one has made it.
      if (port.reasonOf(error) === 'again') return
      throw new Error(
        `there is no table ${table} for the fences, and it could not be made: ${error instanceof Error ? error.message : error}; npx holdfast fence sql --dialect ${dialect} prints what an administrator has to run, and this user needs SELECT, INSERT and UPDATE on it`,
        { cause: error },
      )
    }
  }

  /** Begins a transaction in which the fence was accepted. */
  async function begin(session: Session<Client>, presented: Presented): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        await session.begin()
        return await raiseFence(dialect, (statement) => session.run(statement), place, presented)
      } catch (error) {
        const reason = port.reasonOf(error)
        if (reason === null) throw error
        await session.run(ROLLBACK)
        if (!(await waitToRetry(attempt, ATTEMPTS))) throw error
        if (reason === 'missing') await create(session)
      }
    }
  }

  async function write<T>(lease: Fenced, work: (client: Client) => Promise<T> | T): Promise<T> {
    const presented = presentedBy(lease, options)
    check.callable('write', work)
    const mark = JSON.stringify([schema, table, presented.resource])
    const outer = around.getStore() ?? []
    if (outer.some((each) => each.pool === pool && each.mark === mark))
      throw new Error(
        `inside a write to ${JSON.stringify(presented.resource)} the guard is not needed, and would wait for itself: use the client that write was given`,
      )
    const session = await port.connect()
    let isBroken = false
    try {
      await begin(session, presented)
      const working = around.run([...outer, { pool, mark }], async () => work(session.client))
      const result = await Promise.race([working, session.broken.catch(endedMeanwhile)])
      await session.commit()
      return result
    } catch (error) {
      isBroken = await session.run(ROLLBACK).then(
        () => false,
        () => true,
      )
      throw error
    } finally {
      await session.end(isBroken)
    }
  }

  return { advance: (lease) => write(lease, () => {}), write }
}
