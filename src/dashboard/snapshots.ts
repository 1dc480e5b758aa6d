/** Everything that the pages read from the store. */
import { type Entry, groupSlots, inspectWithReaders, withoutRepeatedSlots } from '../display/read-write.js'
import type { Holding, LeaseError, Leases } from '../index.js'
import { systemEnvironment } from '../runtime/environment.js'
import { BoundedMap } from '../util/bounded-map.js'
import { Steps } from '../util/steps.js'
import type { Job } from './health.js'
import type { Settings } from './options.js'
import { SharedRead, type Snapshot } from './shared-read.js'

/** A store with a key for each order or message must not fill the application's memory. */
export const MAX_LISTED = 10_000
const MAX_SHARED_READS = 200
/** Nothing is stored under this key. */
const PROBE_KEY = 'holdfast-dashboard'

export interface Listing<T> {
  readonly items: readonly T[]
  /** Why there may be more. */
  readonly gap?: 'unsupported' | 'truncated' | undefined
}

export interface JobDetails {
  readonly job: Job
  /** `undefined` if the account may not see it. */
  readonly holding: Holding | null | undefined
}

const hasCode = (error: unknown, code: LeaseError['code']): boolean => (error as LeaseError)?.code === code

async function collect<T>(source: AsyncIterable<T>): Promise<Listing<T>> {
  const items: T[] = []
  const steps = new Steps()
  try {
    for await (const item of source) {
      if (items.length === MAX_LISTED) return { items, gap: 'truncated' }
      items.push(item)
      await steps.pauseIfDue()
    }
    return { items }
  } catch (error) {
    if (hasCode(error, 'ERR_LEASE_UNSUPPORTED')) return { items, gap: 'unsupported' }
    throw error
  }
}

export class Snapshots {
  readonly #leases: Leases
  readonly #settings: Settings
  readonly #reads = new BoundedMap<string, SharedRead<unknown>>(MAX_SHARED_READS)

  constructor(leases: Leases, settings: Settings) {
    this.#leases = leases
    this.#settings = settings
  }

  /** Shows with a few requests whether the store answers. */
  probe(): Promise<Snapshot<unknown>> {
    return this.#share('probe', () => this.#readJob(this.#settings.prefix || PROBE_KEY, false)).get()
  }

  jobs(patienceMs?: number): Promise<Snapshot<Listing<Job>>> {
    const { prefix, expect } = this.#settings
    const read = async () => {
      const { items, gap } = await collect(this.#leases.jobs(prefix, { details: true }))
      const listed = new Set(items.map(({ key }) => key))
      const others = await Promise.all(expect.filter((key) => !listed.has(key)).map((key) => this.#readJob(key)))
      return { items: [...items, ...others], gap }
    }
    return this.#list('jobs', read, patienceMs)
  }

  job(key: string): Promise<Snapshot<JobDetails>> {
    return this.#share(`job ${key}`, async () => {
      const [job, holding] = await Promise.all([this.#readJob(key), this.#leases.inspect(key).catch(() => undefined)])
      return { job, holding }
    }).get()
  }

  leases(): Promise<Snapshot<Listing<Entry>>> {
    return this.#list('leases', async () => {
      const { items, gap } = await collect(this.#leases.list(this.#settings.prefix))
      return { items: withoutRepeatedSlots(groupSlots(items)), gap }
    })
  }

  lease(key: string): Promise<Snapshot<readonly Entry[]>> {
    return this.#share(`lease ${key}`, async () => {
      const { holding, readers, leftovers = [] } = await inspectWithReaders(this.#leases, key)
      return withoutRepeatedSlots([...(holding ? [holding] : []), ...readers, ...leftovers])
    }).get()
  }

  /** Makes an operator's change visible. */
  expire(key: string): void {
    this.#reads.delete(`job ${key}`)
    this.#reads.get('jobs')?.expire()
  }

  /** A listing that hangs looks like a long one, so the probe decides whether the previous one can be trusted. */
  async #list<T>(name: string, read: () => Promise<T>, patienceMs?: number): Promise<Snapshot<T>> {
    const [{ last, doubt }, probe] = await Promise.all([this.#share(name, read, true).get(patienceMs), this.probe()])
    return { last, doubt: doubt?.error === undefined ? (probe.doubt ?? doubt) : doubt }
  }

  #share<T>(name: string, read: () => Promise<T>, isCostly = false): SharedRead<T> {
    const { refreshMs } = this.#settings
    const shared = this.#reads.get(name) ?? new SharedRead(systemEnvironment().clock, refreshMs, read, isCostly)
    this.#reads.setNewest(name, shared)
    return shared as SharedRead<T>
  }

  async #readJob(key: string, details = true): Promise<Job> {
    try {
      return (await this.#leases.history(key, { details })) ?? { key, state: 'new', runs: [], isMissing: true }
    } catch (error) {
      // A store that keeps no histories has not been asked yet.
      if (hasCode(error, 'ERR_LEASE_UNSUPPORTED')) await this.#leases.inspect(key)
      else if (!hasCode(error, 'ERR_LEASE_BAD_RECORD')) throw error
      return { key, state: 'failed', problem: 'unreadable', runs: [], error: (error as Error).message }
    }
  }
}
