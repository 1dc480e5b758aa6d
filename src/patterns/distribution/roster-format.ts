/** The stored form of a roster, which `docs/internals/formats.md` describes. */
import type { PatternHost } from '../../core/host.js'
import { LeaseError } from '../../errors.js'
import { ROSTER_SUFFIX } from '../../util/reserved-names.js'

/** With these limits, a roster fits in a record. */
export const MAX_REPLICAS = 100
export const MAX_KEYS = 20_000

/** A replica's line: how many keys work there, and how many it may have. */
export interface Member {
  readonly id: string
  readonly load: number
  readonly limit: number
}

export interface StoredRoster {
  /** Increases with each write. `created` is that of the first. */
  readonly order: number
  readonly created: number
  /** The size of the last writer's list. */
  readonly keys: number
  readonly replicas: readonly Member[]
}

export const rosterRecord = (name: string) => ({
  name: name + ROSTER_SUFFIX,
  title: `the roster of ${JSON.stringify(name)}`,
})

/** Returns the newest of a quorum's values. A damaged one counts as absent, because the replicas write it again. */
export function parseRoster(name: string, values: readonly string[]): StoredRoster | undefined {
  const parse = (value: string): StoredRoster[] => {
    let version: unknown
    try {
      const { roster, order, created, keys, replicas } = JSON.parse(value)
      version = roster
      const isLine = ({ id, load, limit }: Member) => /^\d{9}$/.test(id) && [load, limit].every(Number.isSafeInteger)
      const isValid = [order, created, keys].every(Number.isSafeInteger) && replicas.every(isLine)
      if (version === 1 && isValid) return [{ order, created, keys, replicas }]
    } catch {
      // The value is not JSON, or has the wrong shape.
    }
    if (!(Number(version) > 1)) return []
    const message = `cannot read ${rosterRecord(name).title}: a newer version of holdfast wrote the record`
    throw new LeaseError('ERR_LEASE_BAD_RECORD', message)
  }
  return values.flatMap(parse).sort((a, b) => b.order - a.order)[0]
}

export const readRoster = async (host: PatternHost, name: string): Promise<StoredRoster | undefined> =>
  parseRoster(name, await host.records.peek(rosterRecord(name)))
