import { onCancel, type PatternHost } from '../../core/host.js'
import { withJson } from '../../core/json.js'
import { describeUnknownOption, MAX_MS } from '../../core/options.js'
import { sleep } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { backoff } from '../../util/backoff.js'
import { LazyAbortController, unlessAborted } from '../../util/cancellation.js'
import { shortMessage } from '../../util/short-form.js'
import * as check from '../../util/validate.js'

/**
 * The holder of a key, for display and routing. It may already be out of date.
 *
 * On a quorum, `leaders()` can briefly report a candidate that lost. Session locks hide the label on MySQL, and on
 * PostgreSQL while the leader's process does not respond. The label then describes the leader's database connection,
 * and `fence` is `0n`.
 */
export interface Leader {
  /** The holder's label, or `''` if the store does not know it. */
  readonly label: string
  readonly fence: bigint
  /** Set if `fence` may differ from the holder's, because a quorum knows only its members' tokens. */
  readonly fenceIsEstimate?: true
}

/** The options of `leases.leaders()`. */
export interface LeadersOptions {
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal
  /** The interval between queries. Default: the store's `maxPollMs`, usually 250. */
  readonly pollMs?: number
}

export const LEADERS_OPTIONS = ['signal', 'pollMs']
const OUTAGE_BACKOFF = { baseMs: 100, capMs: 2_000 }

/** Polls, because stores with a wait queue notify only the next waiter, and most do not announce a grant. */
export async function* leaders(
  host: PatternHost,
  key: string,
  options: AllowUndefined<LeadersOptions>,
  inspect: () => Promise<Holding | null>,
): AsyncGenerator<Leader | null, void, undefined> {
  check.key(key)
  check.knownOptions('leaders', options, LEADERS_OPTIONS, describeUnknownOption)
  const { signal, pollMs = host.poll.capMs } = options
  if (signal !== undefined) check.abortSignal('signal', signal)
  check.positiveDuration('pollMs', pollMs, MAX_MS)
  host.assertOpen()
  if (signal?.aborted) return
  const { environment, waitForStore, warn } = host.settings
  const stopped = new LazyAbortController()
  const unsubscribe = onCancel(host, signal, () => stopped.abort())
  const pause = (ms: number) => sleep(environment.clock, ms, { signal: stopped, keepAlive: true })
  let reported: Leader | null | undefined
  let failures = 0
  try {
    while (!stopped.aborted) {
      let leader: Leader | null
      try {
        leader = toLeader(await unlessAborted(inspect(), stopped))
      } catch (error) {
        if (stopped.aborted) return
        if (reported === undefined && !waitForStore) throw error
        warn(
          'HOLDFAST_LEADER_UNKNOWN',
          `The leader that leaders() reported may be out of date. Retrying: ${shortMessage(error)}`,
          key,
        )
        await pause(pollMs + backoff(failures++, environment.random.next(), OUTAGE_BACKOFF))
        continue
      }
      failures = 0
      if (reported === undefined || leader?.fence !== reported?.fence || leader?.label !== reported?.label) yield leader
      reported = leader
      await pause(pollMs)
    }
  } finally {
    unsubscribe()
  }
}

/** A revoked or released lease can still lock the key, but its holder no longer leads. */
function toLeader(holding: Holding | null): Leader | null {
  if (holding?.state !== 'held') return null
  const { label = '', fence, fenceIsEstimate } = holding
  return withJson({ label, fence, ...(fenceIsEstimate && { fenceIsEstimate }) })
}
