/** Recognizes the distributions in a listing of leases by their replicas' seats, and reads their rosters. */
import type { Entry } from '../display/read-write.js'
import type { Leases } from '../index.js'
import type { OPERATOR_API } from '../jobs/operator-api.js'
import { ROSTER_SUFFIX } from '../util/reserved-names.js'

const SEAT = new RegExp(`^(.+)${ROSTER_SUFFIX}-(\\d+)$`, 's')

export interface DistributionRow {
  readonly name: string
  readonly keys: number
  readonly replicas: readonly { readonly label: string; readonly load: number }[]
}

/** If a roster cannot be read, the page lists the distribution's leases singly. */
export async function readDistributions(leases: Leases, entries: readonly Entry[]): Promise<DistributionRow[]> {
  const api = leases[Symbol.for('holdfast.operatorApi') as typeof OPERATOR_API]
  const seats = entries.filter(({ key, state }) => state === 'held' && SEAT.test(key))
  const read = async ([name, own]: [string, Entry[]]) => {
    const roster = await api.roster(name).catch(() => undefined)
    // The line of a dead replica can outlast its seat, and does not count.
    const loadOf = (seat: string) => roster?.replicas.find(({ id }) => seat.endsWith(id))?.load ?? 0
    const replicas = own.map(({ key, label = 'unknown' }) => ({ label, load: loadOf(key) }))
    return roster ? [{ name, keys: roster.keys, replicas }] : []
  }
  return (await Promise.all([...Map.groupBy(seats, ({ key }) => key.replace(SEAT, '$1'))].map(read))).flat()
}

export const belongsTo = ({ key }: Entry, { name }: DistributionRow): boolean =>
  key.startsWith(`${name}:`) || key.startsWith(name + ROSTER_SUFFIX)
