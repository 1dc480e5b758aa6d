import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Holding, Key, RevokeOutcome } from '../../store.js'
import type { Hold, Holds } from '../sql-session/holds.js'
import type { Session } from '../sql-session/session.js'
import type { Operator } from '../sql-session/store.js'
import { numberOf } from './errors.js'
import { lockOf } from './lock.js'
import { holderOf, whoHas } from './questions.js'

const GONE_WITHIN_MS = 2_000
const LOOK_EVERY_MS = 10

/** What people ask. The server knows which connection has a lock, and no more; of its own leases each process knows everything. */
export class MysqlOperator implements Operator {
  readonly #clock: Clock
  readonly #holds: Holds
  readonly #letGo: (hold: Hold) => Promise<boolean>

  constructor(clock: Clock, holds: Holds, letGo: (hold: Hold) => Promise<boolean>) {
    this.#clock = clock
    this.#holds = holds
    this.#letGo = letGo
  }

  async inspect(session: Session, key: Key): Promise<Holding | null> {
    const lock = lockOf(key)
    const pid = await session.run(holderOf(lock.id))
    if (pid === '') return null
    const ours = this.#ours(key, pid)
    if (ours) return ours.holding(this.#clock.now())
    const { state, label } = await whoHas(session, lock.id)
    return state !== 'has' ? null : { namespace: key.namespace, key: key.name, fence: 0n, state: 'held', label }
  }

  async revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome> {
    const { id } = lockOf(key)
    const pid = await session.run(holderOf(id))
    if (pid === '') return { kind: 'absent' }
    if (!force)
      throw new StoreError(
        `${session.place} cannot ask a holder for its lease; free it by force, or ask whoever runs it`,
        'none',
      )
    const ours = this.#ours(key, pid)
    if (ours) {
      const letGo = this.#letGo(ours)
      this.#holds.tell(ours, 'missing')
      return { kind: (await letGo) ? 'freed' : 'absent' }
    }
    await kill(session, pid)
    const until = this.#clock.now() + GONE_WITHIN_MS
    while ((await session.run(holderOf(id))) === pid) {
      if (this.#clock.now() > until)
        throw new StoreError(`${session.place}: connection ${pid} was told to end, and has not`, 'unknown')
      await sleep(this.#clock, LOOK_EVERY_MS, { keepAlive: true })
    }
    return { kind: 'freed', alsoFreed: [`whatever else connection ${pid} held`] }
  }

  #ours(key: Key, pid: string): Hold | undefined {
    const hold = this.#holds.at(lockOf(key))
    return hold && String(hold.session.life.pid) === pid && hold.fence !== null && !hold.letGo ? hold : undefined
  }
}

async function kill(session: Session, pid: string): Promise<void> {
  try {
    await session.run({ text: `KILL ${Number(pid)}` })
  } catch (error) {
    const number = numberOf((error as StoreError).cause)
    // It has gone by itself.
    if (number === 1094) return
    if (number !== 1095) throw error
    throw new StoreError(
      `${session.place}: its user may not end the connection of another user; somebody who may has to run: KILL ${pid};`,
      'none',
      { cause: error },
    )
  }
}
