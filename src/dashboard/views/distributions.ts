import type { DistributionRow } from '../distributions.js'
import { type Content, html, link } from '../html.js'
import { badge, plural, table } from './parts.js'

function row({ name, keys, replicas }: DistributionRow): Content[] {
  const unowned = keys - replicas.reduce((sum, { load }) => sum + load, 0)
  const sorted = replicas.toSorted((a, b) => a.label.localeCompare(b.label, 'en', { numeric: true }))
  return [
    html`<a class="key" href="${link({ view: 'leases', q: `${name}:` })}">${name}</a>`,
    String(keys),
    unowned > 0 ? badge('warn', plural(unowned, 'key')) : badge('good', 'none'),
    sorted.map(({ label, load }) => html`<div>${label} <span class="muted">${plural(load, 'key')}</span></div>`),
  ]
}

export const distributionTable = (rows: readonly DistributionRow[]): Content =>
  rows.length > 0 &&
  html`<div class="card flush">${table(['Distribution', 'Keys', 'Without an owner', 'Replicas'], rows.map(row))}</div>`
