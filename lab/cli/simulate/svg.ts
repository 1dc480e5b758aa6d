import { maxOf } from '../../../src/util/extremes.js'
import { CUT_DIRECTIONS } from '../../simulation/incidents.js'
import type { Hold, What } from '../../simulation/index.js'
import {
  clientNames,
  createFenceRenumberer,
  type FaultPeriod,
  listFaultPeriods,
  type Replay,
  serverNames,
} from './replay.js'

const WIDTH = 1_200
/** The x coordinate of time 0. Lane names are drawn to its left. */
const LEFT = 84

/** Converts a time to an x coordinate. */
type Scale = (ms: number) => number

interface Lane {
  readonly height: number
  readonly svg: string
}

const escapeXml = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;')

/** Adds a title, which serves as a tooltip and as text for screen readers. */
const withTitle = (svg: string, text: string): string => `<g><title>${escapeXml(text)}</title>${svg}</g>`

/** Keeps very short periods visible. */
const MIN_BAR_WIDTH = 3

function drawBar(kind: string, x: Scale, from: number, until: number, y: number, height: number): string {
  const width = Math.max(Math.round((x(until) - x(from)) * 10) / 10, MIN_BAR_WIDTH)
  return `<rect class="${kind}" x="${x(from)}" y="${y}" width="${width}" height="${height}"/>`
}

/** Labels a fault with its number in the timeline. */
const drawFaultNumber = ({ number, from }: FaultPeriod, x: Scale, y: number): string =>
  number === undefined ? '' : `<text class="small" x="${x(from) + 2}" y="${y}">${number}</text>`

const drawLaneLine = (name: string, y: number): string =>
  `<path class="lane" d="M${LEFT} ${y}H${WIDTH - 24}"/><text x="16" y="${y + 4}">${escapeXml(name)}</text>`

const formatPeriod = ({ from, until }: { from: number; until: number }): string =>
  Number.isFinite(until) ? `${Math.round(from)} to ${Math.round(until)} ms` : `from ${Math.round(from)} ms on`

const TOP = 64
const RIGHT = 24
const TICK_MS = 500
const LEGEND_HEIGHT = 56

/** Renders a replay as an SVG document, with one lane per client and server on a shared time axis. */
export function renderSvg(replay: Replay, title: string): string {
  const { moments, schedule } = replay
  const end =
    Math.ceil(
      (maxOf(
        moments.map(({ at }) => at),
        schedule.healsAt,
      ) +
        50) /
        TICK_MS,
    ) * TICK_MS
  const x: Scale = (ms) => round(LEFT + (Math.min(ms, end) / end) * (WIDTH - LEFT - RIGHT))
  let y = TOP
  const stack = (lane: { readonly height: number; readonly svg: string }) => {
    const svg = `<g transform="translate(0 ${y})">${lane.svg}</g>`
    y += lane.height
    return svg
  }
  const clients = clientNames(replay).map((who) => stack(clientLane(replay, who, x, createFenceRenumberer(replay))))
  const bottomOfClients = y
  const others = [operatorLane(replay, x), ...serverNames(replay).map((who) => serverLane(replay, who, x))].map(stack)
  const height = y + LEGEND_HEIGHT
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" ` +
      `width="${WIDTH}" height="${height}" role="img">`,
    `<title>${escapeXml(title)}</title>`,
    `<style>${STYLE}</style>`,
    `<rect class="page" width="${WIDTH}" height="${height}"/>`,
    `<text class="head" x="16" y="24">${escapeXml(title)}</text>`,
    drawAxis(end, x, y),
    `<g transform="translate(0 ${TOP})">${drawOverlaps(replay, x, bottomOfClients - TOP)}</g>`,
    ...clients,
    ...others,
    `<path class="healed" d="M${x(schedule.healsAt)} ${TOP - 8}V${y + 4}"/>`,
    `<text class="small" x="${x(schedule.healsAt)}" y="${y + 12}">faults end here</text>`,
    `<g transform="translate(0 ${y + 36})">${drawLegend()}</g>`,
    '</svg>\n',
  ].join('\n')
}

const round = (value: number): number => Math.round(value * 10) / 10

function drawAxis(end: number, x: Scale, bottom: number): string {
  const ticks = Array.from({ length: end / TICK_MS + 1 }, (_, index) => index * TICK_MS)
  return ticks
    .map(
      (ms) =>
        `<path class="grid" d="M${x(ms)} ${TOP - 8}V${bottom}"/>` +
        `<text class="tick" x="${x(ms)}" y="${TOP - 14}">${ms / 1_000} s</text>`,
    )
    .join('')
}

const LEGEND: readonly (readonly [symbol: string, text: string, width: number])[] = [
  ['<rect class="lease" y="-10" width="22" height="12" rx="2"/>', 'lease and its fencing token', 210],
  ['<rect class="both" y="-12" width="22" height="16"/>', 'overlap', 116],
  ['<rect class="paused" y="-12" width="22" height="16"/>', 'paused or hung', 142],
  ['<rect class="down" y="-10" width="22" height="12"/>', 'down or killed', 132],
  ['<circle class="accepted" cx="11" cy="-4" r="4"/>', 'write accepted', 134],
  ['<path class="refused" d="M7 -8l8 8m0 -8l-8 8"/>', 'refused by fencing', 170],
  ['<path class="cut" d="M0 -4h22"/>', 'cut off', 92],
  ['<path class="event" d="M11 -10l5 6l-5 6l-5 -6z"/>', 'see the timeline', 130],
]

function drawLegend(): string {
  let at = 16
  return LEGEND.map(([symbol, text, width]) => {
    const svg = `<g transform="translate(${at} 0)">${symbol}<text x="28">${text}</text></g>`
    at += width
    return svg
  }).join('')
}

/** Uses dark colours if the viewer prefers them. The image has its own background, so it is legible on any page. */
const STYLE = `
text{font:12px system-ui,sans-serif;fill:#1f2328}.head{font:600 14px ui-monospace,monospace}
.tick{text-anchor:middle;fill:#59636e}.small{font-size:10px;fill:#59636e}.fence{font-weight:600;fill:#fff}
.above{text-anchor:middle;fill:#0550ae}.page{fill:#fff}.grid{stroke:#d1d9e0}.lane{stroke:#afb8c1}
.healed{stroke:#1a7f37;stroke-dasharray:4 4}.lease{fill:#0969da;stroke:#fff}.both{fill:#cf222e;fill-opacity:.25}
.paused{fill:#9a6700;fill-opacity:.25}.down{fill:#6e7781}.accepted{fill:#1a7f37}
.refused{stroke:#cf222e;stroke-width:2.5;fill:none}.cut{stroke:#bc4c00;stroke-width:2}.event{fill:#8250df}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.tick,.small{fill:#9198a1}.fence{fill:#fff}.above{fill:#79c0ff}
.page{fill:#0d1117}.grid{stroke:#262c36}.lane{stroke:#3d444d}.lease{fill:#1f6feb;stroke:#0d1117}
.both{fill:#f85149;fill-opacity:.4}.paused{fill:#d29922;fill-opacity:.3}.down{fill:#656c76}
.accepted,.healed{fill:#3fb950}.healed{stroke:#3fb950}.refused{stroke:#f85149}.cut{stroke:#f0883e}.event{fill:#ab7df8}}`

// Offsets within a client's lane. From the top: fault numbers, leases, writes, and one thin line per cut link.
const BAR_Y = 16
const BAR_HEIGHT = 18
const WRITES_Y = 43
const CUTS_Y = 53
const CUT_HEIGHT = 4
/** The minimum bar width, in pixels, that fits a fencing token. Narrower bars are labelled above. */
const MIN_LABEL_WIDTH = 16

function clientLane(replay: Replay, who: string, x: Scale, renumber: (text: string) => string): Lane {
  const faults = listFaultPeriods(replay).filter((each) => each.who === who)
  const stops = faults.flatMap((fault) => {
    const { kind } = fault.what
    if (kind !== 'pause' && kind !== 'sleep' && kind !== 'kill') return []
    const svg = drawBar(kind === 'kill' ? 'down' : 'paused', x, fault.from, fault.until, 4, WRITES_Y + 4)
    return withTitle(svg + drawFaultNumber(fault, x, 12), `${who}: ${kind}, ${formatPeriod(fault)}`)
  })
  const cuts = faults.flatMap((fault) => {
    if (fault.what.kind !== 'cut') return []
    const { server, way } = fault.what
    const y = CUTS_Y + server * CUT_HEIGHT
    const position = `x="${x(fault.from) - 3}" y="${y + 3}"`
    const number = `<text class="small" text-anchor="end" ${position}>${fault.number ?? ''}</text>`
    const svg = `<path class="cut" d="M${x(fault.from)} ${y}H${x(fault.until)}"/>`
    const title = `${who}: cut off from server ${server + 1} (${CUT_DIRECTIONS[way]}), ${formatPeriod(fault)}`
    return withTitle(svg + number, title)
  })
  const leases = replay.holds.filter((hold) => hold.who === who).map((hold) => drawLease(hold, x, renumber))
  const writes = replay.writes
    .filter((write) => write.who === who)
    .map(({ at, fence, outcome }) => {
      const symbol =
        outcome === 'accepted'
          ? `<circle class="accepted" cx="${x(at)}" cy="${WRITES_Y}" r="4"/>`
          : `<path class="refused" d="M${x(at) - 4} ${WRITES_Y - 4}l8 8m0 -8l-8 8"/>`
      return withTitle(symbol, `${who}: write with fence ${renumber(String(fence))} ${outcome} at ${Math.round(at)} ms`)
    })
  const height = CUTS_Y + replay.schedule.members * CUT_HEIGHT + 4
  return { height, svg: [drawLaneLine(who, WRITES_Y), ...stops, ...leases, ...cuts, ...writes].join('\n') }
}

function drawLease(hold: Hold, x: Scale, renumber: (text: string) => string): string {
  const { who, from, until } = hold
  const fence = renumber(String(hold.fence))
  const isWide = x(until) - x(from) >= MIN_LABEL_WIDTH
  // Label the start of the bar, because the client's next lease may cover the rest.
  const attributes = isWide
    ? `class="fence" x="${x(from) + 4}" y="${BAR_Y + 13}"`
    : `class="fence above" x="${x(from)}" y="${BAR_Y - 3}"`
  return withTitle(
    `${drawBar('lease', x, from, until, BAR_Y, BAR_HEIGHT)}<text ${attributes}>${fence}</text>`,
    `${who} holds the key with fence ${fence}, ${formatPeriod(hold)}`,
  )
}

/** Highlights, across all client lanes, the periods in which two leases overlapped. */
function drawOverlaps({ holds }: Replay, x: Scale, height: number): string {
  return holds
    .flatMap((hold, index) =>
      holds.slice(index + 1).flatMap((other) => {
        const both = { from: Math.max(hold.from, other.from), until: Math.min(hold.until, other.until) }
        if (hold.who === other.who || both.until <= both.from) return []
        return withTitle(
          drawBar('both', x, both.from, both.until, 0, height),
          `${hold.who} and ${other.who}: ${formatPeriod(both)}`,
        )
      }),
    )
    .join('\n')
}

const SERVER_LANE_HEIGHT = 26
const SERVER_Y = 15

function serverLane(replay: Replay, who: string, x: Scale): Lane {
  const faults = listFaultPeriods(replay).filter((each) => each.who === who)
  const svg = faults.map((fault) => {
    const { kind } = fault.what
    if (kind !== 'crash' && kind !== 'hang') return drawEvent(fault, x)
    const shape = drawBar(kind === 'crash' ? 'down' : 'paused', x, fault.from, fault.until, SERVER_Y - 6, 12)
    return withTitle(
      shape + drawFaultNumber(fault, x, SERVER_Y - 7),
      `${who}: ${kind === 'crash' ? 'down' : 'hung'}, ${formatPeriod(fault)}`,
    )
  })
  return { height: SERVER_LANE_HEIGHT, svg: [drawLaneLine(who, SERVER_Y), ...svg].join('\n') }
}

/** Draws the revocations. The lane is omitted if there are none. */
function operatorLane(replay: Replay, x: Scale): Lane {
  const faults = listFaultPeriods(replay).filter(({ what }) => what.kind === 'revoke')
  if (faults.length === 0) return { height: 0, svg: '' }
  return {
    height: SERVER_LANE_HEIGHT,
    svg: [drawLaneLine('operator', SERVER_Y), ...faults.map((each) => drawEvent(each, x))].join('\n'),
  }
}

const EVENTS: Partial<Record<What['kind'], string>> = {
  revoke: 'revokes the lease',
  jump: 'has a forward clock jump',
  forget: 'fails over to an empty replica',
}

function drawEvent(fault: FaultPeriod, x: Scale): string {
  const { what, from, who } = fault
  const text = what.kind === 'revoke' && what.force ? 'force-releases the key' : EVENTS[what.kind]
  const shape = `<path class="event" d="M${x(from)} ${SERVER_Y - 6}l5 6l-5 6l-5 -6z"/>`
  return withTitle(shape + drawFaultNumber(fault, x, SERVER_Y - 7), `${who} ${text} at ${Math.round(from)} ms`)
}
