/** Measures and truncates text in terminal cells, without splitting grapheme clusters. */
import { createRequire } from 'node:module'

const PRINTABLE_ASCII = /^[ -~]*$/
let segmenter: Intl.Segmenter | undefined

/** Loading `string-width` takes tens of milliseconds, so it is deferred until a text is not ASCII. */
function stringWidth(text: string): number {
  // The bundler inlines a plain `require` call. The unbundled ES module, which tests import, has no `require`.
  const loaded: { default(text: string): number } =
    typeof require === 'function' ? require('string-width') : createRequire(import.meta.url)('string-width')
  return loaded.default(text)
}

export const displayWidth = (text: string): number => (PRINTABLE_ASCII.test(text) ? text.length : stringWidth(text))

export const padToWidth = (text: string, width: number): string =>
  text + ' '.repeat(Math.max(0, width - displayWidth(text)))

function graphemes(text: string): string[] {
  if (PRINTABLE_ASCII.test(text)) return [...text]
  segmenter ??= new Intl.Segmenter()
  return Array.from(segmenter.segment(text), ({ segment }) => segment)
}

function takeCells(clusters: readonly string[], width: number): string[] {
  const taken: string[] = []
  let used = 0
  for (const cluster of clusters) {
    used += displayWidth(cluster)
    if (used > width) break
    taken.push(cluster)
  }
  return taken
}

/** Returns the longest prefix that fits. */
export const truncateEnd = (text: string, width: number): string => takeCells(graphemes(text), width).join('')

/** Removes the middle of text that does not fit: keys and labels usually differ at their ends. */
export function truncateMiddle(text: string, width: number): string {
  if (displayWidth(text) <= width) return text
  const half = Math.ceil((width - 1) / 2)
  const end = takeCells(graphemes(text).reverse(), width - 1 - half).reverse()
  return `${truncateEnd(text, half)}…${end.join('')}`
}
