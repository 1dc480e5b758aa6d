/** What must hold for each store on the compare-and-swap engine. */
import { test } from 'node:test'
import type { Store } from '../../src/index.js'
import { until } from '../support/waiting/until.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { storeChecks } from './store-checks.js'
import type { Version } from './versions.js'

interface CasServer {
  /** The URL of the place that `open` uses by default. */
  readonly url: string
  /** With `place`, the store has a namespace, database or table of that name to itself. */
  open(version: Version, place?: string): Promise<Store>
  /** Returns the entries and anything else that the store has created in that place, by name. */
  dump(place: string): Promise<Record<string, unknown>>
}

/** The first call also creates the collection and its indexes, for every version at once. */
const PATIENT = { ttlMs: 60_000, callTimeoutMs: 30_000 }

export function casChecks({ url, open, dump }: CasServer): void {
  storeChecks((version) => open(version), { since: '0.3.0', url: () => url })

  test('the names and fields on the server', (t) =>
    assertPreserved(/\.lease\.fence: string$/m, async (version) => {
      const place = `format-${version.name}`
      const leases = (await version.load('.')).createLeases(await open(version, place), PATIENT)
      t.after(() => leases.close())
      await leases.once('recorded', { slot: 'a' }, () => {})
      // `once()` can return before the history's lease is released.
      await until('the history is free', async () => !/grantedAt/.test(JSON.stringify(await dump(place))))
      const stored = await leases.runAll(['plain', 'Not a/DNS name, and longer than the slug'], () => dump(place))
      const entries = JSON.parse(JSON.stringify(stored), (_name, value) =>
        typeof value === 'string' && value.startsWith('{"v":') ? JSON.parse(value) : value,
      )
      return fieldFacts('entries', entries)
    }))
}
