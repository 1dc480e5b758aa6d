/**
 * Confirms that a master has not been replaced. A partitioned master accepts writes until `cluster-node-timeout`, which
 * is about when its replica takes over. A failover needs the votes of a majority of the masters, so the master and its
 * witnesses must be at least half of them.
 */
import { StoreError } from '../../../errors.js'
import type { Clock } from '../../../runtime/environment.js'
import { type Address, formatAddress } from '../../../util/address.js'
import { errorMessage } from '../../../util/error-message.js'
import { isStarting } from '../../../util/trial.js'
import { within } from '../../../util/within.js'

/** How long a witness's slot map counts, from the time of the request. */
const CONFIRMATION_TTL_MS = 1_000
/** A master that is in use is confirmed again after this long, so that its replies do not have to wait. */
const RECONFIRM_MS = 500
/** If the preferred witnesses have not replied after this long, all masters are queried. */
const STAGGER_MS = 100

/** A request that has been pending for this long may be waiting for a dead connection, so another joins it. */
const JOIN_MS = 500

const NEVER = Number.NEGATIVE_INFINITY

/** What the store has learned from a node and about it. */
export class NodeState {
  /** The node's ID. Nodes can know each other under different addresses. */
  id: string | undefined
  /** The IDs of the masters in the node's latest slot map, and when that was requested. */
  view: { readonly masterIds: ReadonlySet<string>; readonly askedAt: number } = { masterIds: new Set(), askedAt: NEVER }
  confirmedAt = NEVER
  isReconfirming = false
  fetching: { readonly done: Promise<unknown>; readonly since: number } | undefined
}

interface Member {
  readonly address: Address
  readonly state: NodeState
}

interface Cluster<Node> {
  readonly location: string
  readonly clock: Clock
  /** The masters in the current slot map. */
  masters(): readonly Node[]
  /** Updates the node's `view`. */
  fetchMap(node: Node): Promise<unknown>
}

export class Witnesses<Node extends Member> {
  readonly #cluster: Cluster<Node>

  constructor(cluster: Cluster<Node>) {
    this.#cluster = cluster
  }

  /** Called before a request to `node`, so that the confirmation travels at the same time. */
  prepare(node: Node): void {
    const { state } = node
    const since = this.#cluster.clock.now() - RECONFIRM_MS
    if (state.confirmedAt > since || state.isReconfirming) return
    state.isReconfirming = true
    const finish = () => {
      state.isReconfirming = false
    }
    this.#gather(node, since, false).then(finish, finish)
  }

  /**
   * Called when `node` has replied to a write. Returns `null` if the node is already confirmed. A node that
   * `isImporting` a slot may not be in any slot map yet.
   * @throws StoreError with effect `unknown`.
   */
  confirm(node: Node, isImporting: boolean, at = this.#cluster.clock.now()): Promise<void> | null {
    const since = at - CONFIRMATION_TTL_MS
    return node.state.confirmedAt > since ? null : this.#gather(node, since, isImporting)
  }

  /** Resolves when enough other masters have listed `node` as a master after `since`. */
  #gather(node: Node, since: number, isImporting: boolean): Promise<void> {
    const { clock } = this.#cluster
    const masters = this.#cluster.masters()
    const needed = Math.ceil(masters.length / 2) - 1
    if (needed <= 0) {
      node.state.confirmedAt = clock.now()
      return Promise.resolve()
    }
    // Prefer the witnesses that replied most recently.
    const others = masters
      .filter(({ state }) => state !== node.state && state.id !== node.state.id)
      .sort((a, b) => b.state.view.askedAt - a.state.view.askedAt || 0)
    const agrees = ({ view }: NodeState) =>
      view.askedAt > since && (isImporting || view.masterIds.has(node.state.id ?? ''))
    return new Promise((resolve, reject) => {
      const times: number[] = []
      const failures: Error[] = []
      const unasked = [...others]
      const ask = (count: number) => {
        for (const witness of unasked.splice(0, count))
          this.#ask(witness, agrees).then(onAgreement, (error) => onFailure(witness, error))
      }
      const timer = clock.timer(STAGGER_MS, () => ask(unasked.length))
      const stopAsking = () => {
        timer.cancel()
        unasked.length = 0
      }
      const onAgreement = (askedAt: number) => {
        if (times.push(askedAt) !== needed) return
        stopAsking()
        if (!isImporting) node.state.confirmedAt = Math.max(node.state.confirmedAt, Math.min(...times))
        resolve()
      }
      const onFailure = ({ address }: Node, error: unknown) => {
        failures.push(new Error(`${formatAddress(address)}: ${errorMessage(error)}`, { cause: error }))
        if (others.length - failures.length >= needed) return ask(1)
        stopAsking()
        reject(this.#unconfirmedError(node, masters.length, failures))
      }
      ask(needed)
    })
  }

  /** Returns the time of the witness's agreement. A request that was already pending may be too old to give it. */
  async #ask(witness: Node, agrees: (witness: NodeState) => boolean): Promise<number> {
    const { state } = witness
    const { clock } = this.#cluster
    const earlier = state.fetching
    if (!agrees(state) && earlier)
      await within(clock, Math.max(earlier.since + JOIN_MS - clock.now(), 0), earlier.done, false)
    if (!agrees(state)) {
      const later = (state.fetching !== earlier && state.fetching?.done) || this.#fetch(witness)
      await Promise.race([later, earlier?.done.catch(() => {}).then(() => agrees(state) || later) ?? later])
    }
    if (!agrees(state)) throw new Error('does not list it as a master')
    return state.view.askedAt
  }

  #fetch(witness: Node): Promise<unknown> {
    const { state } = witness
    const since = this.#cluster.clock.now()
    const done: Promise<unknown> = this.#cluster.fetchMap(witness).finally(() => {
      if (state.fetching?.done === done) state.fetching = undefined
    })
    state.fetching = { done, since }
    return done
  }

  #unconfirmedError({ address }: Node, masters: number, failures: readonly Error[]): StoreError {
    const reasons = failures.slice(0, 3).map(errorMessage).join('; ')
    return new StoreError(
      `${this.#cluster.location}: could not confirm the master ${formatAddress(address)}: ` +
        `fewer than half of the ${masters} masters reported it (${reasons}). ` +
        'It may have been replaced; check that the other masters are running and reachable',
      'unknown',
      { cause: failures.find((each) => isStarting(each)) },
    )
  }
}
