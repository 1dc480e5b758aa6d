/** The operations of a run, for checkers other than ours. results/torture-history.md defines the format. */
import type { CheckName, History, Hold, Write } from './history.js'
import type { Versions } from './resources.js'
import type { WorkerEvent } from './worker/protocol.js'

/** Times are on the host's monotonic clock until they are exported. */
interface Operation {
  readonly process: number | 'nemesis'
  readonly f: 'acquire' | 'renew' | 'release' | 'read' | 'write' | 'reset' | 'fault' | 'waiver'
  /** `info` means that the operation may or may not have taken effect. */
  type: 'ok' | 'fail' | 'info'
  readonly call: number
  return: number | null
  readonly key?: string
  readonly lease?: number
  readonly token?: bigint | null
  readonly deadline?: number
  readonly shared?: true
  readonly resource?: keyof Versions
  readonly value?: number | string | null
  readonly target?: number | null
  readonly waives?: readonly CheckName[]
}

const RESOURCES = ['fenced', 'unfenced'] as const

/** A write's value is its number among the writes to its key. Both resources begin with 0. */
const valueOfVersion = (index: number): number => index + 1

export class Operations {
  readonly #ttlMs: number
  readonly #all: Operation[] = []
  /** Each worker's current call, until it has acquired a lease or has given up. */
  readonly #calls = new Map<number, Operation>()
  /** The latest release of each worker and key, until the worker reports its outcome. */
  readonly #releases = new Map<string, Operation>()
  /** The number of each lease. A reader has no token, and a store that has lost its data can repeat one. */
  readonly #leases = new Map<Hold, number>()
  /** The latest lease of each worker and key. */
  readonly #latest = new Map<string, Hold>()
  readonly #writeCounts = new Map<string, number>()

  constructor(ttlMs: number) {
    this.#ttlMs = ttlMs
  }

  #about(hold: Hold): Pick<Operation, 'process' | 'key' | 'lease' | 'token' | 'shared'> {
    const { worker, key, fence, isShared } = hold
    const lease = this.#leases.getOrInsertComputed(hold, () => this.#leases.size + 1)
    return { process: worker + 1, key, lease, token: fence, ...(isShared && { shared: true }) }
  }

  /** Records the events that come without a `Hold`. */
  onEvent(worker: number, event: WorkerEvent): void {
    const process = worker + 1
    if (event.type === 'calling') {
      const call: Operation = { process, f: 'acquire', type: 'info', call: event.at, return: null, key: event.key }
      this.#calls.set(worker, call)
      this.#all.push(call)
    } else if (event.type === 'returned') {
      Object.assign(this.#calls.get(worker) ?? {}, { type: event.hasFailed ? 'info' : 'fail', return: event.at })
      this.#calls.delete(worker)
    } else if (event.type === 'renewal-failed') {
      const hold = this.#latest.get(`${worker} ${event.key}`)
      // Any other lease is one that the history leaves out.
      if (hold && (hold.fence === null || hold.fence === event.fence))
        this.#all.push({ ...this.#about(hold), f: 'renew', type: 'info', call: event.at - this.#ttlMs, return: null })
    } else if (event.type === 'released') {
      const type = ({ released: 'ok', lost: 'fail', unknown: 'info' } as const)[event.outcome]
      Object.assign(this.#releases.get(`${worker} ${event.key}`) ?? {}, { type, return: event.at })
      this.#releases.delete(`${worker} ${event.key}`)
    }
  }

  /** `isCalled` is false for a lease that the worker holds beside its workload. */
  acquired(hold: Hold, isCalled: boolean): void {
    this.#latest.set(`${hold.worker} ${hold.key}`, hold)
    const grant = { ...this.#about(hold), f: 'acquire', type: 'ok', return: hold.from, deadline: hold.until } as const
    const call = isCalled ? this.#calls.get(hold.worker) : undefined
    if (!call) return void this.#all.push({ ...grant, call: Math.min(hold.requestedAt, hold.from) })
    Object.assign(call, grant)
    this.#calls.delete(hold.worker)
  }

  /** A deadline is less than one TTL after its request was sent. */
  renewed(hold: Hold, seenAt: number): void {
    const call = Math.min(Math.max(hold.until - this.#ttlMs, hold.from), seenAt)
    this.#all.push({ ...this.#about(hold), f: 'renew', type: 'ok', call, return: seenAt, deadline: hold.until })
  }

  /** The holder has stopped relying on the lease, or has been killed. */
  ended(hold: Hold): void {
    const release: Operation = { ...this.#about(hold), f: 'release', type: 'info', call: hold.until, return: null }
    this.#all.push(release)
    if (hold.state !== 'killed') this.#releases.set(`${hold.worker} ${hold.key}`, release)
  }

  read(hold: Hold, versions: Versions, at: number): void {
    const read = { ...this.#about(hold), f: 'read', type: 'ok', call: hold.from, return: at } as const
    for (const resource of RESOURCES) this.#all.push({ ...read, resource, value: valueOfVersion(versions[resource]) })
  }

  wrote({ hold, at, fenced }: Write, calledAt: number): void {
    const value = (this.#writeCounts.get(hold.key) ?? 0) + 1
    this.#writeCounts.set(hold.key, value)
    const write = { ...this.#about(hold), f: 'write', call: calledAt, return: at, value } as const
    this.#all.push({ ...write, resource: 'fenced', type: fenced === 'kept' ? 'ok' : 'fail' })
    this.#all.push({ ...write, resource: 'unfenced', type: 'ok' })
  }

  /** The fenced resources have forgotten their highest tokens. */
  reset(at: number): void {
    this.#all.push({ process: 'nemesis', f: 'reset', type: 'ok', call: at, return: at, resource: 'fenced' })
  }

  /** Returns one line of JSON for each operation, in the order of the calls. */
  toLines({ startedAt, cycles, waivers }: History): string {
    const nemesis = { process: 'nemesis', type: 'info' } as const
    const faults = cycles.map(({ fault, worker, from, healedAt, lastedUntil = healedAt }): Operation => {
      const target = worker === null ? null : worker + 1
      return { ...nemesis, f: 'fault', call: from, return: lastedUntil, value: fault, target }
    })
    const waived = waivers.map(
      ({ fault, checks, from, until }): Operation => ({
        ...nemesis,
        f: 'waiver',
        call: from,
        return: until,
        value: fault,
        waives: checks,
      }),
    )
    // JSON writes `Infinity`, as of a fault that was never healed, as `null`.
    const toJson = (name: string, value: unknown) => {
      if (typeof value === 'bigint') return String(value)
      const isTime = typeof value === 'number' && ['call', 'return', 'deadline'].includes(name)
      return isTime ? Math.round((value - startedAt) * 1_000) / 1_000 : value
    }
    return [...this.#all, ...faults, ...waived]
      .sort((a, b) => a.call - b.call)
      .map(({ process, f, type, ...rest }) => `${JSON.stringify({ process, f, type, ...rest }, toJson)}\n`)
      .join('')
  }
}
