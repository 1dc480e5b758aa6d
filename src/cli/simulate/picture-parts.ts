import type { Trouble } from './replay.js'

export const WIDTH = 1_200
/** The x coordinate of time 0. Lane names are drawn to its left. */
export const LEFT = 84

/** Converts a time to an x coordinate. */
export type Scale = (ms: number) => number

export interface Lane {
  readonly height: number
  readonly svg: string
}

export const escaped = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;')

/** Adds a title, which serves as a tooltip and as text for screen readers. */
export const titled = (svg: string, text: string): string => `<g><title>${escaped(text)}</title>${svg}</g>`

/** Keeps very short periods visible. */
const MIN_BAR_WIDTH = 3

export function bar(kind: string, x: Scale, from: number, until: number, y: number, height: number): string {
  const width = Math.max(Math.round((x(until) - x(from)) * 10) / 10, MIN_BAR_WIDTH)
  return `<rect class="${kind}" x="${x(from)}" y="${y}" width="${width}" height="${height}"/>`
}

/** Labels a fault with its number in the timeline. */
export const numbered = ({ number, from }: Trouble, x: Scale, y: number): string =>
  number === undefined ? '' : `<text class="small" x="${x(from) + 2}" y="${y}">${number}</text>`

export const line = (name: string, y: number): string =>
  `<path class="lane" d="M${LEFT} ${y}H${WIDTH - 24}"/><text x="16" y="${y + 4}">${escaped(name)}</text>`

export const span = ({ from, until }: { from: number; until: number }): string =>
  Number.isFinite(until) ? `${Math.round(from)} to ${Math.round(until)} ms` : `from ${Math.round(from)} ms on`
