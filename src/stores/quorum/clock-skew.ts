import type { Probe } from '../../store.js'
import type { Member } from './member.js'

/** A member whose clock is further than this from the median is excluded. NTP keeps hosts within milliseconds. */
export const MAX_SKEW_MS = 500

/** The bounds of a wall clock minus the local monotonic clock. */
interface Offset {
  readonly low: number
  readonly high: number
}

type NamedOffset = Offset & { readonly name: string }

/**
 * Excludes the members whose clock is certainly far from the median: a slow probe widens a member's bounds, and does
 * not move them. The local clock is included if the count is even. One skewed shard excludes its whole member.
 * @returns An offset that the fastest remaining clock has reached, or `null` if no member reports its time.
 */
export function compareClocks(members: readonly Member[], localAheadMs: number): number | null {
  const offsets = new Map<Member, Offset>()
  for (const member of members) {
    const { server } = member
    if (server?.aheadMs == null) continue
    // Either the monotonic clock stood still since the probe, which moves every offset, or the wall clock was set.
    const shiftMs = localAheadMs - server.localAheadMs
    const low = server.aheadMs - server.errorMs
    offsets.set(member, { low, high: server.aheadMs + server.errorMs + Math.max(shiftMs, 0) })
  }
  const all = [...offsets.values(), ...(offsets.size % 2 === 0 ? [{ low: localAheadMs, high: localAheadMs }] : [])]
  const middle = { low: median(all.map(({ low }) => low)), high: median(all.map(({ high }) => high)) }
  let fastest: number | null = null
  for (const member of members) {
    const offset = offsets.get(member)
    const clocks = offset && member.server ? clocksOf(member.server, offset) : []
    const skews = all.length > 2 ? clocks.map((clock) => describeSkew(clock, middle)) : []
    member.exclusionReason = skews.find(Boolean) ?? null
    if (member.exclusionReason === null) for (const { low } of clocks) fastest = Math.max(fastest ?? low, low)
  }
  // Wide bounds can leave a skewed member undetected until the next probe.
  return fastest !== null && all.length > 2 ? Math.min(fastest, middle.low + MAX_SKEW_MS) : fastest
}

/** Every shard read its clock during the same probe, so its bounds are as wide as the member's. */
function clocksOf({ shards, serverTimeMs = 0 }: Probe, { low, high }: Offset): NamedOffset[] {
  if (!shards?.length) return [{ name: 'its clock', low, high }]
  return shards.map((shard) => {
    const aheadMs = shard.serverTimeMs - serverTimeMs
    return { name: `the clock of ${shard.location}`, low: low + aheadMs, high: high + aheadMs }
  })
}

function describeSkew(offset: NamedOffset, middle: Offset): string | null {
  const [aheadMs, behindMs] = [offset.low - middle.high, middle.low - offset.high]
  const skewMs = Math.max(aheadMs, behindMs)
  if (skewMs <= MAX_SKEW_MS) return null
  const skew = `${(skewMs / 1000).toFixed(1)} s ${aheadMs > behindMs ? 'ahead of' : 'behind'}`
  return `${offset.name} is ${skew} the other members, so it has no vote; synchronize its clock`
}

const median = (values: number[]): number => values.sort((a, b) => a - b)[values.length >> 1] ?? 0
