import { createHash } from 'node:crypto'
import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Holding, Key, RevokeOutcome } from '../../store.js'
import type { Hold, Holds } from '../sql-session/holds.js'
import type { Session } from '../sql-session/session.js'
import type { Operator } from '../sql-session/store.js'
import { sqlStateOf } from './errors.js'
import { lockOf, SESSIONS } from './lock.js'
import { Peers, type Question } from './peers.js'

const GONE_WITHIN_MS = 2_000
const LOOK_EVERY_MS = 10
/** More waiters than that are not listed. */
const MAX_WAITERS = 100

/** What people ask: who holds what, and to have it back. The holder is asked; of one that does not answer only the server's view is shown. */
export class PostgresOperator implements Operator {
  readonly #clock: Clock
  readonly #holds: Holds
  readonly #letGo: (hold: Hold) => Promise<boolean>
  readonly #peers: Peers

  constructor(clock: Clock, holds: Holds, letGo: (hold: Hold) => Promise<boolean>) {
    this.#clock = clock
    this.#holds = holds
    this.#letGo = letGo
    this.#peers = new Peers(clock, (question) => this.#answer(question))
  }

  heard(text: string, session: Session): void {
    this.#peers.heard(text, session)
  }

  async inspect(session: Session, key: Key): Promise<Holding | null> {
    const lock = lockOf(key)
    const [pid, ...line] = (await session.ask('look', [lock.id, lock.line])).split(' ')
    if (pid === undefined || pid === '-') return null
    const told = await this.#ask(session, Number(pid), { what: 'show', about: lock.id })
    const [answer] = told ?? [
      { namespace: key.namespace, key: key.name, fence: '0', state: 'held', label: await nameOf(session, pid) },
    ]
    if (answer === undefined) return null
    return { ...holdingIn(answer), waiters: await namesOf(session, line) }
  }

  async #withWaiters(session: Session, holding: Holding): Promise<Holding> {
    const { id, line } = lockOf({ namespace: holding.namespace, name: holding.key })
    const [, ...places] = (await session.ask('look', [id, line])).split(' ')
    return { ...holding, waiters: await namesOf(session, places) }
  }

  /**
   * In the order of names. Of a holder that does not answer the numbers of its locks are listed, whatever is asked for: what they are called, and in which
   * namespace, it alone knows.
   */
  async list(session: Session, namespace: string, prefix: string): Promise<Holding[]> {
    const pids = await session.run({
      text: `select string_agg(distinct pid::text, ' ') from pg_locks where locktype = 'advisory' and objsubid = 1 and granted
        and database = (select oid from pg_database where datname = current_database())
        and classid = ((${SESSIONS} >> 32) & 4294967295)::oid and objid = (${SESSIONS} & 4294967295)::oid`,
    })
    const question = { what: 'list', about: hashOf(namespace) } as const
    const lists = await Promise.all(
      pids.split(' ').map(async (pid) => {
        const answers = await this.#ask(session, Number(pid), question)
        if (!answers) return this.#silent(session, pid)
        const asked = answers.map(holdingIn).filter(({ key }) => key.startsWith(prefix))
        return Promise.all(asked.map((holding) => this.#withWaiters(session, holding)))
      }),
    )
    return lists.flat().sort((a, b) => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0))
  }

  async revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome> {
    const { id, line } = lockOf(key)
    const [pid = '-'] = (await session.ask('look', [id, line])).split(' ')
    if (pid === '-') return { kind: 'absent' }
    const answers = await this.#ask(session, Number(pid), { what: force ? 'free' : 'revoke', about: id })
    if (answers) return { kind: answers.length === 0 ? 'absent' : force ? 'freed' : 'refusing' }
    if (!force) return { kind: 'asked' }
    const others = (await leasesOf(session, pid)).filter((lock) => lock !== id)
    await endSession(session, pid)
    const until = this.#clock.now() + GONE_WITHIN_MS
    while ((await session.ask('look', [id, line])).split(' ')[0] === pid) {
      if (this.#clock.now() > until)
        throw new StoreError(`${session.place}: process ${pid} was told to end, and has not`, 'unknown')
      await sleep(this.#clock, LOOK_EVERY_MS, { keepAlive: true })
    }
    return { kind: 'freed', ...(others.length > 0 && { alsoFreed: others.map(unnamed) }) }
  }

  #ask(session: Session, pid: number, question: Question): Promise<readonly unknown[] | null> {
    return pid === session.life.pid ? this.#answer(question) : this.#peers.ask(session, pid, question)
  }

  /** What others ask about the leases of this process. An empty answer: it has none such. */
  async #answer({ what, about }: Question): Promise<readonly unknown[]> {
    const now = this.#clock.now()
    const isHeld = ({ fence, letGo }: Hold): boolean => fence !== null && letGo === null
    if (what === 'list')
      return [...this.#holds.all()]
        .filter((hold) => isHeld(hold) && hashOf(hold.key.namespace) === about)
        .map((hold) => told(hold, now))
    const hold = this.#holds.at({ id: about })
    if (!hold || !isHeld(hold)) return []
    if (what === 'show') return [told(hold, now)]
    if (what === 'revoke') {
      hold.isRevoked = true
      this.#holds.tell(hold, 'revoked')
      return [true]
    }
    const letGo = this.#letGo(hold)
    this.#holds.tell(hold, 'missing')
    return (await letGo) ? [true] : []
  }

  async #silent(session: Session, pid: string): Promise<Holding[]> {
    const label = await nameOf(session, pid)
    const leases = await leasesOf(session, pid)
    return leases.map((id) => ({ namespace: '?', key: unnamed(id), fence: 0n, state: 'held', label }))
  }
}

const hashOf = (text: string): string => createHash('sha256').update(text).digest('hex').slice(0, 32)
const unnamed = (id: string): string => `(lock ${id})`

/** Fences are larger than JSON's numbers. */
const told = (hold: Hold, now: number): unknown => {
  const { fence, label, ...holding } = hold.holding(now)
  return { ...holding, fence: String(fence), ...(label !== undefined && { label: label.slice(0, 256) }) }
}
const holdingIn = (answer: unknown): Holding => {
  const { fence, ...holding } = answer as Omit<Holding, 'fence'> & { readonly fence: string }
  return { ...holding, fence: BigInt(fence) }
}

/** What the session calls itself: by default the label of its first lease. */
const nameOf = (session: Session, pid: string): Promise<string> =>
  session.run({
    name: 'holdfast name',
    text: `select coalesce((select nullif(application_name, '') from pg_stat_activity where pid = $1::int), 'process ' || $1)`,
    values: [pid],
  })

/** Who stands at these places, `ticket:process`, in order. */
async function namesOf(session: Session, places: readonly string[]): Promise<readonly string[]> {
  const waiting = places.map((place) => place.split(':') as [string, string])
  waiting.sort(([a], [b]) => Number(a) - Number(b))
  return Promise.all(waiting.slice(0, MAX_WAITERS).map(([, process]) => nameOf(session, process)))
}

/** The locks of leases among all that the process holds: the even ones. */
async function leasesOf(session: Session, pid: string): Promise<string[]> {
  const text = await session.run({
    text: `select string_agg(((classid::bigint << 32) | objid::bigint)::text, ' ') from pg_locks
      where locktype = 'advisory' and objsubid = 1 and granted and objid::bigint % 2 = 0 and pid = ${Number(pid)}`,
  })
  return text.split(' ').filter((id) => id !== '')
}

async function endSession(session: Session, pid: string): Promise<void> {
  try {
    await session.run({ text: `select pg_terminate_backend(${Number(pid)})` })
  } catch (error) {
    if (sqlStateOf((error as StoreError).cause) !== '42501') throw error
    throw new StoreError(
      `${session.place}: its holder does not answer, and its user may not end the session of another user; somebody who may has to run: ` +
        `select pg_terminate_backend(${pid}); (or grant it for good: grant pg_signal_backend to …;)`,
      'none',
      { cause: error },
    )
  }
}
