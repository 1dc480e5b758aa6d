import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client } from './client.js'
import type { LeaseKeys } from './keys.js'
import {
  type Condition,
  type Entry,
  modifiedAt,
  outcomeIn,
  put,
  read,
  readIn,
  type Step,
  transaction,
} from './requests.js'

interface Ahead {
  readonly by: bigint
  /** The revision at which it was written; 0 while nobody has asked for a floor. */
  readonly modified: bigint
}

export interface Plan {
  /** What the fence is ahead of the revision by. */
  readonly by: bigint
  readonly when: readonly Condition[]
  /** What has to be written with the grant. */
  readonly steps: readonly Step[]
}

const NOT_AHEAD: Ahead = { by: 0n, modified: 0n }

/**
 * A fence is the revision of the grant, which only grows. Where a floor was asked for that revisions have not reached, all later fences are ahead of
 * them by as much as it takes: a number that only grows too, beside the leases of each namespace.
 */
export class Fences {
  readonly #client: Client
  readonly #clock: Clock
  readonly #known = new Map<string, Ahead>()
  /** The newest that was seen. */
  #revision = 0n

  constructor(client: Client, clock: Clock) {
    this.#clock = clock
    this.#client = client
  }

  saw(revision: bigint): void {
    if (revision > this.#revision) this.#revision = revision
  }

  learn({ ahead }: LeaseKeys, [entry]: readonly Entry[]): void {
    if (entry && !/^\d+$/.test(entry.value))
      throw new StoreError(
        `at the key ${JSON.stringify(ahead)}, where fences are kept ahead of revisions, stands no number; it was left as it is: see who wrote it, and delete it there`,
        'unknown',
      )
    if (entry) this.#known.set(ahead, { by: BigInt(entry.value), modified: entry.modified })
    else this.#known.delete(ahead)
  }

  /** For a grant whose fence is `floor` at least. */
  plan({ ahead }: LeaseKeys, floor: bigint): Plan {
    const { by, modified } = this.#known.get(ahead) ?? NOT_AHEAD
    const needed = floor - this.#revision - 1n
    const when = [modifiedAt(ahead, modified)]
    return needed > by ? { by: needed, when, steps: [put(ahead, `${needed}`, 0n)] } : { by, when, steps: [] }
  }

  /** It was carried out at this revision. */
  done({ ahead }: LeaseKeys, { by, steps }: Plan, revision: bigint): void {
    this.saw(revision)
    if (steps.length > 0) this.#known.set(ahead, { by, modified: revision })
  }

  /** Every later grant is above `floor`. */
  async raise(keys: LeaseKeys, floor: bigint, signal: Cancellation): Promise<void> {
    for (let attempts = 1; ; attempts++) {
      const plan = this.plan(keys, floor + 1n)
      if (plan.steps.length === 0) return
      const asked = transaction({ ...plan, otherwise: [read({ key: keys.ahead })] })
      const { succeeded, revision, steps } = outcomeIn(await this.#client.ask('KV/Txn', asked, signal))
      if (succeeded) return this.done(keys, plan, revision)
      this.saw(revision)
      this.learn(keys, readIn(steps[0]))
      await pauseAfterConflict(this.#clock, attempts)
    }
  }
}
