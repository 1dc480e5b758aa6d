/**
 * A commit that waits for an absent replica keeps its server connection and its locks, even after the client has closed
 * it. They end when the replica returns. If the replica has been promoted instead, only a new connection can reach it.
 */
import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Session } from './session.js'

/** A commit is suspect shortly before its session stalls, and stuck once it has outlasted the default call timeout. */
const WAITED_MS = { suspect: 900, stuck: 2_000 }
const POLL_MS = 100
/** How long a result is used for refusals. A server can get a synchronous replica while a session is open. */
const VALID_MS = { synchronous: 1_000, other: 30_000 }

export interface CommitWatch {
  /** Returns how long the oldest commit of a holdfast session has waited for a replica, in ms. */
  longestWait(session: Session): Promise<number>
  /** The cause and the remedy. */
  readonly explanation: string
}

export const isSuspect = (waitedMs: number): boolean => waitedMs >= WAITED_MS.suspect

function giveUp(session: Session, watch: CommitWatch): StoreError {
  session.retire()
  return new StoreError(`${session.location}: ${watch.explanation}`, 'none')
}

/**
 * Precedes a new session's first commit. If each stalled session were replaced by one that commits again, the server
 * would run out of connections. Resolves when the suspect commits have ended, so that the replica is merely slow.
 * @throws StoreError if one is stuck.
 */
export async function assertCommitsFinish(session: Session, watch: CommitWatch, clock: Clock): Promise<void> {
  const until = clock.now() + WAITED_MS.stuck - WAITED_MS.suspect
  for (; ; await sleep(clock, POLL_MS, { keepAlive: true })) {
    const isLast = clock.now() > until
    const waitedMs = await watch.longestWait(session)
    if (waitedMs >= WAITED_MS.stuck) throw giveUp(session, watch)
    if (isLast || !isSuspect(waitedMs)) return
  }
}

interface Reading {
  readonly at: number
  readonly waitedMs: Promise<number>
  isSynchronous: boolean
}

/** A refusal only reads, so a primary that cannot commit would report a stuck commit's lock as held for ever. */
export class RefusalCheck {
  readonly #watch: CommitWatch
  readonly #clock: Clock
  readonly #latest = new WeakMap<Session, Reading>()

  constructor(watch: CommitWatch, clock: Clock) {
    this.#watch = watch
    this.#clock = clock
  }

  /**
   * Waits for the server only if it is known to have a synchronous replica.
   * @throws StoreError if a commit has waited for longer than the caller would.
   */
  async assertCanCommit(session: Session, timeoutMs = 0): Promise<void> {
    const { isSynchronous, waitedMs } = this.#read(session)
    if (isSynchronous && (await waitedMs) >= Math.max(WAITED_MS.stuck, timeoutMs)) throw giveUp(session, this.#watch)
  }

  #read(session: Session): Reading {
    const now = this.#clock.now()
    const latest = this.#latest.get(session)
    const { isSynchronous } = latest ?? session.server
    if (latest && now < latest.at + (isSynchronous ? VALID_MS.synchronous : VALID_MS.other)) return latest
    // If the server cannot tell, the refusal stands.
    const waitedMs = latest || isSynchronous ? this.#watch.longestWait(session).catch(() => 0) : Promise.resolve(0)
    const reading = { at: now, waitedMs, isSynchronous }
    void waitedMs.then((ms) => {
      reading.isSynchronous ||= ms > 0
    })
    this.#latest.set(session, reading)
    return reading
  }
}
