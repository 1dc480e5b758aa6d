import { CUT_DIRECTIONS } from '../../simulation/incidents.js'
import type { Hold } from '../../simulation/index.js'
import { bar, type Lane, line, numbered, type Scale, span, titled } from './picture-parts.js'
import { type Replay, troublesOf } from './replay.js'

// Offsets within a client's lane. From the top: fault numbers, leases, writes, and one thin line per cut link.
const BAR_Y = 16
const BAR_HEIGHT = 18
const WRITES_Y = 43
const CUTS_Y = 53
const CUT_HEIGHT = 4
/** The minimum bar width, in pixels, that fits a fencing token. Narrower bars are labelled above. */
const MIN_LABEL_WIDTH = 16

export function clientLane(replay: Replay, who: string, x: Scale, inOrder: (text: string) => string): Lane {
  const troubles = troublesOf(replay).filter((each) => each.who === who)
  const stops = troubles.flatMap((trouble) => {
    const { kind } = trouble.what
    if (kind !== 'pause' && kind !== 'sleep' && kind !== 'kill') return []
    const svg = bar(kind === 'kill' ? 'down' : 'paused', x, trouble.from, trouble.until, 4, WRITES_Y + 4)
    return titled(svg + numbered(trouble, x, 12), `${who}: ${kind}, ${span(trouble)}`)
  })
  const cuts = troubles.flatMap((trouble) => {
    if (trouble.what.kind !== 'cut') return []
    const { server, way } = trouble.what
    const y = CUTS_Y + server * CUT_HEIGHT
    const position = `x="${x(trouble.from) - 3}" y="${y + 3}"`
    const number = `<text class="small" text-anchor="end" ${position}>${trouble.number ?? ''}</text>`
    const svg = `<path class="cut" d="M${x(trouble.from)} ${y}H${x(trouble.until)}"/>`
    const title = `${who}: cut off from server ${server + 1} (${CUT_DIRECTIONS[way]}), ${span(trouble)}`
    return titled(svg + number, title)
  })
  const leases = replay.holds.filter((hold) => hold.who === who).map((hold) => drawLease(hold, x, inOrder))
  const writes = replay.writes
    .filter((write) => write.who === who)
    .map(({ at, fence, outcome }) => {
      const symbol =
        outcome === 'accepted'
          ? `<circle class="accepted" cx="${x(at)}" cy="${WRITES_Y}" r="4"/>`
          : `<path class="refused" d="M${x(at) - 4} ${WRITES_Y - 4}l8 8m0 -8l-8 8"/>`
      return titled(symbol, `${who}: write with fence ${inOrder(String(fence))} ${outcome} at ${Math.round(at)} ms`)
    })
  const height = CUTS_Y + replay.schedule.members * CUT_HEIGHT + 4
  return { height, svg: [line(who, WRITES_Y), ...stops, ...leases, ...cuts, ...writes].join('\n') }
}

function drawLease(hold: Hold, x: Scale, inOrder: (text: string) => string): string {
  const { who, from, until } = hold
  const fence = inOrder(String(hold.fence))
  const isWide = x(until) - x(from) >= MIN_LABEL_WIDTH
  // Label the start of the bar, because the client's next lease may cover the rest.
  const attributes = isWide
    ? `class="fence" x="${x(from) + 4}" y="${BAR_Y + 13}"`
    : `class="fence above" x="${x(from)}" y="${BAR_Y - 3}"`
  return titled(
    `${bar('lease', x, from, until, BAR_Y, BAR_HEIGHT)}<text ${attributes}>${fence}</text>`,
    `${who} holds the key with fence ${fence}, ${span(hold)}`,
  )
}

/** Highlights, across all client lanes, the periods in which two leases overlapped. */
export function overlaps({ holds }: Replay, x: Scale, height: number): string {
  return holds
    .flatMap((hold, index) =>
      holds.slice(index + 1).flatMap((other) => {
        const both = { from: Math.max(hold.from, other.from), until: Math.min(hold.until, other.until) }
        if (hold.who === other.who || both.until <= both.from) return []
        return titled(bar('both', x, both.from, both.until, 0, height), `${hold.who} and ${other.who}: ${span(both)}`)
      }),
    )
    .join('\n')
}
