import { formatNumber } from '../../scripts/results/table.js'

export interface Panel {
  readonly title: string
  /** One value for each name. */
  readonly values: readonly number[]
}

const LABEL_WIDTH = 220
const PANEL_WIDTH = 170
const BAR_WIDTH = 105
const ROW_HEIGHT = 24
const TOP = 66

const escapeXml = (value: string): string => value.replace(/[&<>]/g, (character) => `&#${character.charCodeAt(0)};`)
const text = (x: number, y: number, value: string, attributes = ''): string =>
  `<text x="${x}" y="${y}"${attributes}>${escapeXml(value)}</text>`

/** Draws panels of horizontal bars as SVG. Each panel has its own scale, which starts at zero. */
export function barChart(title: string, names: readonly string[], panels: readonly Panel[]): string {
  const width = LABEL_WIDTH + Math.max(panels.length, 3) * PANEL_WIDTH
  const height = TOP + names.length * ROW_HEIGHT + 10
  const parts = [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="12">`,
    `<title>${escapeXml(title)}</title>`,
    `<rect width="${width}" height="${height}" fill="#fff"/>`,
    text(12, 24, title, ' font-size="15"'),
    ...names.map((name, row) => text(LABEL_WIDTH - 10, TOP + row * ROW_HEIGHT + 13, name, ' text-anchor="end"')),
  ]
  for (const [column, panel] of panels.entries()) {
    const x = LABEL_WIDTH + column * PANEL_WIDTH
    parts.push(text(x, TOP - 10, panel.title, ' font-weight="bold"'))
    for (const [row, value] of panel.values.entries()) {
      const y = TOP + row * ROW_HEIGHT
      const length = Math.round((BAR_WIDTH * value) / Math.max(...panel.values, 1))
      const fill = names[row]?.startsWith('holdfast') ? '#0969da' : '#8c959f'
      parts.push(`<rect x="${x}" y="${y}" width="${length}" height="17" fill="${fill}"/>`)
      parts.push(text(x + length + 4, y + 13, formatNumber(value)))
    }
  }
  return `${parts.join('\n')}\n</svg>\n`
}
