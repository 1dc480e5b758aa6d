/**
 * Decides whether the sentinels that responded would know of a failover, if they are fewer than half of all sentinels.
 * A sentinel learns of a failover from the other sentinels and through the promoted replica, and it pings all of them
 * every second. Its ping times show a partition long before `down-after-milliseconds` does.
 */
import { replyToList, replyToText } from '../errors.js'

/** A sentinel's report is valid until this long after it last heard from enough peers. */
export const CONTACT_MS = 2_000
/** Sentinels never forget a peer, so one that has been silent for this long may have been removed. */
export const DEPARTED_MS = 600_000
/** A sentinel initializes both ping times of a peer together. After a reply they are a ping period apart. */
const SAME_TIME_MS = 5

export interface Peer {
  /** The time since the peer's last reply, or since the sentinel has known it. */
  readonly silentMs: number
  readonly hasReplied: boolean
}

/** What one sentinel knows about the rest of the deployment. A list is `null` if the sentinel did not provide it. */
export interface Peers {
  readonly quorum: number
  readonly sentinels: readonly Peer[] | null
  readonly replicas: readonly Peer[] | null
}

export type Contact =
  | { readonly kind: 'confirmed'; readonly validMs: number }
  /** The master stays in use, although a partition cannot be ruled out. */
  | { readonly kind: 'denied' }
  | { readonly kind: 'departed' }
  | { readonly kind: 'isolated'; readonly heard: number }

/** A failover needs a majority of the sentinels, and any half of them overlaps every majority. */
export const requiredReports = (sentinels: number): number => Math.ceil(sentinels / 2)

export function judgeContact(views: readonly Peers[]): Contact {
  const ageMs = Math.min(...views.map(contactAgeMs))
  if (ageMs < CONTACT_MS) return { kind: 'confirmed', validMs: CONTACT_MS - ageMs }
  if (views.every(({ sentinels }) => sentinels === null)) return { kind: 'denied' }
  if (views.some(lacksOnlyDeparted)) return { kind: 'departed' }
  return { kind: 'isolated', heard: Math.max(...views.map(countHeard)) }
}

const ageOf = ({ silentMs, hasReplied }: Peer): number => (hasReplied ? silentMs : Number.POSITIVE_INFINITY)

/** How long ago the sentinel was last in contact with half of the sentinels, or with every replica. */
function contactAgeMs({ sentinels, replicas }: Peers): number {
  const ages = sentinels && [0, ...sentinels.map(ageOf)].sort((a, b) => a - b)
  return Math.min(
    ages?.[requiredReports(ages.length) - 1] ?? Number.POSITIVE_INFINITY,
    replicas ? Math.max(0, ...replicas.map(ageOf)) : Number.POSITIVE_INFINITY,
  )
}

/** Includes the sentinel itself. */
const countHeard = ({ sentinels }: Peers): number =>
  1 + (sentinels ?? []).filter((peer) => ageOf(peer) < CONTACT_MS).length

/** A long partition also looks like departed sentinels, so those that remain must be several and reach the quorum. */
function lacksOnlyDeparted(view: Peers): boolean {
  const remaining = 1 + (view.sentinels ?? []).filter(({ silentMs }) => silentMs < DEPARTED_MS).length
  return countHeard(view) >= Math.max(2, view.quorum, requiredReports(remaining))
}

/** Parses the reply to SENTINEL SENTINELS or REPLICAS. Returns `null` if there is none, or it has no ping times. */
export function parsePeers(reply: unknown): readonly Peer[] | null {
  if (!Array.isArray(reply)) return null
  const peers = reply.map(parseFields).map((fields) => {
    const silentMs = Number(fields.get('last-ok-ping-reply'))
    const pendingMs = Number(fields.get('last-ping-sent') ?? 0)
    return { silentMs, hasReplied: pendingMs === 0 || Math.abs(silentMs - pendingMs) > SAME_TIME_MS }
  })
  return peers.some(({ silentMs }) => Number.isNaN(silentMs)) ? null : peers
}

/** Parses a sentinel's description of one server. */
export function parseFields(reply: unknown): ReadonlyMap<string, string> {
  const flat = replyToList(reply).map((each) => (Array.isArray(each) ? '' : replyToText(each)))
  return new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1] ?? ''] as const] : [])))
}
