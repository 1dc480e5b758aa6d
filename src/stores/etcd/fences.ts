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
  /** The revision at which the offset was written, or 0 if none is stored. */
  readonly modified: bigint
}

export interface Plan {
  /** The amount to add to the grant's revision. */
  readonly by: bigint
  readonly when: readonly Condition[]
  /** Writes that must be part of the granting transaction. */
  readonly steps: readonly Step[]
}

const NOT_AHEAD: Ahead = { by: 0n, modified: 0n }

/**
 * Tracks fencing token offsets. A token is the revision of the grant plus an offset stored per namespace. The offset is
 * raised when a caller requests a floor above the current revision, and it never decreases.
 */
export class Fences {
  readonly #client: Client
  readonly #clock: Clock
  readonly #known = new Map<string, Ahead>()
  /** The highest revision seen so far. */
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
`etcd key ${JSON.stringify(ahead)} should contain the fencing token offset, but is not a number; ` + 'it was left unchanged: find out what wrote it, then delete it with etcdctl del',
        'unknown',
      )
    if (entry) this.#known.set(ahead, { by: BigInt(entry.value), modified: entry.modified })
    else this.#known.delete(ahead)
  }

  /** Returns the conditions and writes that give a grant a token of at least `floor`. */
  plan({ ahead }: LeaseKeys, floor: bigint): Plan {
    const { by, modified } = this.#known.get(ahead) ?? NOT_AHEAD
    const needed = floor - this.#revision - 1n
    const when = [modifiedAt(ahead, modified)]
    return needed > by ? { by: needed, when, steps: [put(ahead, `${needed}`, 0n)] } : { by, when, steps: [] }
  }

  /** Records that a plan was committed at `revision`. */
  done({ ahead }: LeaseKeys, { by, steps }: Plan, revision: bigint): void {
    this.saw(revision)
    if (steps.length > 0) this.#known.set(ahead, { by, modified: revision })
  }

  /** Ensures that every later grant in the namespace gets a token above `floor`. */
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
