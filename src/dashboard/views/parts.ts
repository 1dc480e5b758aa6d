/** Elements that several views use. */
import { STORE_PLACEHOLDER } from '../../display/shell.js'
import { fullTime, isoTime, shortTime } from '../../display/wall-time.js'
import { formatDuration } from '../../util/format-duration.js'
import type { Tone } from '../health.js'
import { type Content, html, link, type Markup, type Query } from '../html.js'
import { type Listing, MAX_LISTED } from '../snapshots.js'

const PAGE_SIZE = 50

export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1)
export const sentence = (text: string): string => capitalize(/[.;]$/.test(text) ? text : `${text}.`)
export const plural = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`

export const badge = (tone: Tone, word: string): Markup => html`<span class="badge ${tone}">${capitalize(word)}</span>`

export const note = (text: Content): Content => text && html`<small>${text}</small>`

export const notice = (tone: Tone, title: string, body: Content): Markup =>
  html`<div class="notice ${tone}"><strong>${title}</strong> ${body}</div>`

export const card = (title: string, body: Content): Content =>
  body && html`<section class="card" aria-label="${title}"><h2>${title}</h2>${body}</section>`

export const empty = (title: string, advice: Content): Markup =>
  html`<div class="card empty"><h2>${title}</h2><p class="muted">${advice}</p></div>`

/** Leaves out the fields that have no value. */
export const fields = (all: readonly (readonly [string, Content])[]): Markup =>
  html`<dl>${all.map(([name, value]) => value && html`<dt>${capitalize(name)}</dt><dd>${value}</dd>`)}</dl>`

/** A damaged record can contain a time that no date represents. */
const time = (date: Date | undefined, zone: string | undefined, format: (ms: number) => string): Content =>
  date &&
  !Number.isNaN(+date) &&
  html`<time datetime="${isoTime(+date)}" title="${fullTime(+date, zone)}">${format(+date)}</time>`

export const absoluteTime = (date: Date | undefined, wall: number, zone?: string): Content =>
  time(date, zone, (ms) => shortTime(ms, wall, zone))

export const relativeTime = (date: Date | undefined, wall: number, zone?: string): Content =>
  time(date, zone, (ms) => {
    const seconds = Math.floor(Math.abs(ms - wall) / 1000)
    const span = formatDuration(seconds * 1000)
    return seconds === 0 ? 'now' : ms > wall ? `in ${span}` : `${span} ago`
  })

/** On a phone, each row becomes a block whose cells repeat their headings. */
export const table = (heads: readonly string[], rows: readonly (readonly Content[])[]): Markup =>
  html`<table><thead><tr>${heads.map((head) => html`<th scope="col">${head}</th>`)}</tr></thead><tbody>
    ${rows.map((row) => html`<tr>${row.map((cell, i) => html`<td data-label="${heads[i]}">${cell}</td>`)}</tr>`)}
  </tbody></table>`

export function commands(all: readonly (readonly [string, string | undefined])[]): Content {
  // A screen reader and the page's script tell the buttons apart by their labels.
  const copyable = (purpose: string, line: string) =>
    html`<div class="command"><code>${line}</code><button class="copy"
      aria-label="Copy: ${purpose}${/ --planned-at( [\d:.TZ-]+)/.exec(line)?.[1]}">Copy</button></div>`
  // Some advice is a sentence, because no command would be safe.
  const show = (purpose: string, line: string) => (purpose === 'to retry' ? sentence(line) : copyable(purpose, line))
  return card('Commands', [
    fields(all.map(([purpose, line]) => [purpose, line && show(purpose, line)])),
    all.some(([, line]) => line?.includes(STORE_PLACEHOLDER)) &&
      note(`Replace ${STORE_PLACEHOLDER} with the store's URL. Add --namespace if the application has one.`),
  ])
}

export const hiddenFields = (query: Query): Content =>
  Object.entries(query).map(([name, value]) => value && html`<input type="hidden" name="${name}" value="${value}">`)

export const filterForm = ({ q, ...others }: Query): Markup =>
  html`<form class="row" role="search">${hiddenFields(others)}
    <input type="search" name="q" value="${q}" placeholder="Key or host" aria-label="Key or host">
    <button>Filter</button></form>`

export const matches = (filter: string, texts: readonly (string | undefined)[]): boolean =>
  texts.some((text) => text?.toLowerCase().includes(filter.toLowerCase()))

/** Returns the page of `items` that is nearest to the one wanted. */
export function pageOf<T>(items: readonly T[], wanted: unknown) {
  const pages = Math.ceil(items.length / PAGE_SIZE)
  const page = Math.max(1, Math.min(Math.floor(Number(wanted)) || 1, pages))
  const [from, to] = [(page - 1) * PAGE_SIZE, Math.min(page * PAGE_SIZE, items.length)]
  return { pages, page, from, to, shown: items.slice(from, to) }
}

/** Renders the page of `items` that is nearest to the one wanted, with links to its neighbours. */
export function paged<T>(items: readonly T[], wanted: unknown, query: Query, render: (page: T[]) => Content): Content {
  const { pages, page, from, to, shown } = pageOf(items, wanted)
  const step = (page: number, text: string) =>
    page >= 1 && page <= pages && html`<a class="button" href="${link({ ...query, page })}">${text}</a>`
  return [
    render(shown),
    pages > 1 &&
      html`<nav class="row spread" aria-label="Pages"><span class="muted">${from + 1}–${to} of ${items.length}</span>
        <span class="row">${step(page - 1, 'Previous')}${step(page + 1, 'Next')}</span></nav>`,
  ]
}

/** Says that a list is incomplete, and offers to look up a key. */
export const gapNotice = ({ gap }: Listing<unknown>, noun: 'job' | 'lease'): Content =>
  gap &&
  notice(
    'warn',
    gap === 'truncated' ? `Only ${MAX_LISTED} of the ${noun}s were read` : `This store cannot list ${noun}s`,
    html`A ${noun} that is not shown here can still be looked up.
      <form class="row"><input name="${noun}" required placeholder="Exact key" aria-label="Exact key">
      <button>Look up</button></form>`,
  )
