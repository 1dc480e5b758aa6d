/** The list of leases, and the holders of one key. */
import type { Entry } from '../../display/read-write.js'
import { keyCommand } from '../../display/shell.js'
import { formatDuration } from '../../util/format-duration.js'
import { type Content, html, link } from '../html.js'
import type { Listing } from '../snapshots.js'
import type { View, ViewContext } from './layout.js'
import { badge, card, commands, empty, filterForm, gapNotice, matches, note, paged, table } from './parts.js'

const HEADS = ['Key', 'State', 'Holder', 'Held for', 'TTL left', 'Waiting']
const TONES = { held: 'busy', revoked: 'bad', kept: 'idle' } as const
const MODES = { read: 'for reading', write: 'for writing', 'write-pending': 'writer waits for readers' }
const MAX_NAMED_WAITERS = 3

const muted = (text: string): Content => html`<span class="muted">${text}</span>`
const duration = (ms: number | undefined): Content => (ms === undefined ? muted('unknown') : formatDuration(ms))

export function describeWaiters({ waiters }: Entry): Content {
  if (!waiters?.length) return muted(waiters ? 'none queued' : 'unknown')
  const more = waiters.length - MAX_NAMED_WAITERS
  return [waiters.slice(0, MAX_NAMED_WAITERS).join(', '), more > 0 && ` and ${more} more`]
}

function row(entry: Entry): Content[] {
  const { state, mode, label, heldForMs, remainingMs, slotOf: key = entry.key } = entry
  return [
    html`<a class="key" href="${link({ lease: key })}">${key}</a>`,
    [badge(TONES[state], state), note(state === 'kept' ? 'released, still locked' : mode && MODES[mode])],
    label ?? muted('unknown'),
    duration(heldForMs),
    duration(remainingMs),
    describeWaiters(entry),
  ]
}

const leaseTable = (entries: readonly Entry[]): Content =>
  html`<div class="card flush">${table(HEADS, entries.map(row))}</div>`

export function leasesView(listing: Listing<Entry>, { query }: ViewContext): View {
  const { items, gap } = listing
  const filter = { view: 'leases', q: query.get('q')?.trim() ?? '' }
  const found = items.filter(({ key, label, waiters = [] }) => matches(filter.q, [key, label, ...waiters]))
  const nothing =
    items.length > 0
      ? empty('No lease matches', html`<a href="${link({ view: 'leases' })}">Show all leases</a>`)
      : !gap && empty('No key is held', 'A lease appears here for as long as a process holds it.')
  return {
    title: 'Leases',
    content: [
      html`<div class="row spread"><h1>Leases</h1>${items.length > 0 && filterForm(filter)}</div>`,
      gapNotice(listing, 'lease'),
      found.length > 0 ? paged(found, query.get('page'), filter, leaseTable) : nothing,
    ],
  }
}

export function leaseView(entries: readonly Entry[], { key, settings: { commandArgs } }: ViewContext): View {
  const heading = html`<h1>${key}</h1>`
  const [first] = entries
  if (!first) return { title: key, content: [heading, empty('The key is free', 'No process holds it.')] }
  const { waiters = [], slotOf } = first
  const suggestions = [
    ['to watch', keyCommand('show', key, [...(commandArgs ?? []), '--watch'])],
    ['to take it from its holder', slotOf === undefined ? keyCommand('revoke', key, commandArgs ?? []) : undefined],
  ] as const
  const queue = waiters.length > MAX_NAMED_WAITERS && html`<ol>${waiters.map((each) => html`<li>${each}</li>`)}</ol>`
  return {
    title: key,
    content: [heading, leaseTable(entries), card('Queue', queue), commands(suggestions, !!commandArgs)],
  }
}
