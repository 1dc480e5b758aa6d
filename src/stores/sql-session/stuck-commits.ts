/**
 * A commit that waits for an absent replica keeps its server connection, even after the client has closed it. If each
 * stalled session were replaced by one that commits again, the server would run out of connections. A new session
 * therefore first looks for such commits, including those of other processes. They end when the replica returns.
 */
import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Statement } from './driver.js'
import type { Executor } from './operations.js'

/** A commit is suspect shortly before its session stalls, and stuck once it has outlasted the default call timeout. */
const WAITED_MS = { suspect: 900, stuck: 2_000 }
const POLL_MS = 100

export interface CommitWatch {
  /** Selects how long the oldest commit of a holdfast session has waited for a replica, in ms. */
  readonly longestWait: Statement
  /** The cause and the remedy. */
  readonly explanation: string
}

export const isSuspect = (waitedMs: number): boolean => waitedMs >= WAITED_MS.suspect

/**
 * Resolves when the suspect commits have ended, which means that the replica is merely slow.
 * @throws StoreError if one is stuck.
 */
export async function assertCommitsFinish(session: Executor, watch: CommitWatch, clock: Clock): Promise<void> {
  const until = clock.now() + WAITED_MS.stuck - WAITED_MS.suspect
  for (; ; await sleep(clock, POLL_MS, { keepAlive: true })) {
    const isLast = clock.now() > until
    const waitedMs = Number(await session.run(watch.longestWait))
    if (waitedMs >= WAITED_MS.stuck) throw new StoreError(`${session.location}: ${watch.explanation}`, 'none')
    if (isLast || !isSuspect(waitedMs)) return
  }
}
