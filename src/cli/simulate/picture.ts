import { clientLane, overlaps } from './picture-clients.js'
import { escaped, LEFT, type Scale, WIDTH } from './picture-parts.js'
import { operatorLane, serverLane } from './picture-servers.js'
import { clientsOf, fencesInOrder, type Replay, serversOf } from './replay.js'

const TOP = 64
const RIGHT = 24
const TICK_MS = 500
const LEGEND_HEIGHT = 56

/** Renders a replay as an SVG document, with one lane per client and server on a shared time axis. */
export function picture(replay: Replay, title: string): string {
  const { moments, schedule } = replay
  const end = Math.ceil((Math.max(schedule.healsAt, ...moments.map(({ at }) => at)) + 50) / TICK_MS) * TICK_MS
  const x: Scale = (ms) => round(LEFT + (Math.min(ms, end) / end) * (WIDTH - LEFT - RIGHT))
  let y = TOP
  const stack = (lane: { readonly height: number; readonly svg: string }) => {
    const svg = `<g transform="translate(0 ${y})">${lane.svg}</g>`
    y += lane.height
    return svg
  }
  const clients = clientsOf(replay).map((who) => stack(clientLane(replay, who, x, fencesInOrder(replay))))
  const bottomOfClients = y
  const others = [operatorLane(replay, x), ...serversOf(replay).map((who) => serverLane(replay, who, x))].map(stack)
  const height = y + LEGEND_HEIGHT
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" ` +
    `width="${WIDTH}" height="${height}" role="img">`,
    `<title>${escaped(title)}</title>`,
    `<style>${STYLE}</style>`,
    `<rect class="page" width="${WIDTH}" height="${height}"/>`,
    `<text class="head" x="16" y="24">${escaped(title)}</text>`,
    drawAxis(end, x, y),
    `<g transform="translate(0 ${TOP})">${overlaps(replay, x, bottomOfClients - TOP)}</g>`,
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
