/** Lets a guard accept a group of leases, as from `runAll()`, and check the token of each key in it. */
import type { AllowUndefined } from '../util/allow-undefined.js'
import { type Fenced, type GuardOptions, isGroup, type PresentedFence, presentFence } from './fenced.js'

/**
 * The part of a group that a guard needs. Pass the group of `runAll()` or `acquireAll()`. Each key's token is stored
 * under that key, so the guard must not have the option `resource` or `fenceKey`.
 */
export interface FencedGroup {
  readonly leases: readonly Fenced[]
}

/** A lease with its validated token. */
export interface Claim {
  readonly lease: Fenced
  readonly presented: PresentedFence
}

/**
 * Validates a lease, or each lease of a group. The result is sorted by resource, so that two transactions lock the
 * stored tokens in the same order and cannot deadlock on them.
 */
export function presentAll(
  given: Fenced | FencedGroup,
  options: AllowUndefined<GuardOptions & { readonly fenceKey?: string }>,
): Claim[] {
  if (!isGroup(given)) return [{ lease: given, presented: presentFence(given, options) }]
  const { leases } = given
  const option = (['resource', 'fenceKey'] as const).find((name) => options[name] !== undefined)
  if (option && leases.length > 1)
    throw new TypeError(
      `the option ${option} gives the guard a single token, but each key of a group has its own. ` +
        `Pass group.get(key) for the key that protects this data, or use a guard without ${option} in all writers`,
    )
  const claims = leases.map((lease) => ({ lease, presented: presentFence(lease, options) }))
  if (claims.length === 0 || new Set(leases.map(({ key }) => key)).size < claims.length)
    throw new RangeError('a group must have at least one lease, and only one for each key')
  return claims.sort((a, b) => (a.presented.resource < b.presented.resource ? -1 : 1))
}
