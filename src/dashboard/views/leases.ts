/** The list of leases, and the holders of one key. */
import { groupPermits, type Row } from '../../display/permits.js'
import type { Entry } from '../../display/read-write.js'
import { keyCommand } from '../../display/shell.js'
import { formatDuration } from '../../util/format-duration.js'
import { belongsTo } from '../distributions.js'
import { type Content, html, link } from '../html.js'
import type { Checked, LeaseListing, Listing } from '../snapshots.js'
import { distributionTable } from './distributions.js'
import type { View, ViewContext } from './layout.js'
import { badge, card, commands, empty, filterForm, gapNotice, matches, note, paged, plural, table } from './parts.js'

const HEADS = ['Key', 'State', 'Holder', 'Held for', 'TTL left', 'Waiting']
const TONES = { held: 'busy', revoked: 'bad', kept: 'idle' } as const
const MODES = { read: 'for reading', write: 'for writing', 'write-pending': 'writer waits for readers' }
const MAX_NAMED = 3

const muted = (text: string): Content => html`<span class="muted">${text}</span>`
const duration = (ms: number | undefined): Content => (ms === undefined ? muted('unknown') : formatDuration(ms))

function nameSome(labels: readonly string[]): Content {
  const more = labels.length - MAX_NAMED
  return [labels.slice(0, MAX_NAMED).join(', '), more > 0 && ` and ${more} more`]
}

export const describeWaiters = ({ waiters }: Pick<Entry, 'waiters'>): Content =>
  waiters?.length ? nameSome(waiters) : muted(waiters ? 'none queued' : 'unknown')

const keyLink = (key: string): Content => html`<a class="key" href="${link({ lease: key })}">${key}</a>`

function leaseRow(entry: Entry): Content[] {
  const { state, mode, label, heldForMs, remainingMs, slotOf: key = entry.key } = entry
  return [
    keyLink(key),
    [badge(TONES[state], state), note(state === 'kept' ? 'released, still locked' : mode && MODES[mode])],
    label ?? muted('unknown'),
    duration(heldForMs),
    duration(remainingMs),
    describeWaiters(entry),
  ]
}

const inUse = (permits: readonly Entry[]): string => `${plural(permits.length, 'permit')} in use`

/** Shows the oldest permit's age and the shortest TTL. A caller can wait for several permits, and is named once. */
function semaphoreRow({ key, entries }: Row): Content[] {
  const known = (field: 'heldForMs' | 'remainingMs') =>
    entries.flatMap((entry) => entry[field] ?? []).sort((a, b) => a - b)
  const others = (['revoked', 'kept'] as const).flatMap((state) => {
    const count = entries.filter((entry) => entry.state === state).length
    return count > 0 ? `${count} ${state}` : []
  })
  const waiters = [...new Set(entries.flatMap(({ waiters = [] }) => waiters))]
  return [
    keyLink(key),
    [badge('busy', inUse(entries)), note(others.join(', '))],
    nameSome([...new Set(entries.map(({ label = 'unknown' }) => label))]),
    duration(known('heldForMs').at(-1)),
    duration(known('remainingMs')[0]),
    describeWaiters(knowsWaiters(entries) ? { waiters } : {}),
  ]
}

const knowsWaiters = (entries: readonly Entry[]): boolean => entries.some(({ waiters }) => waiters !== undefined)

/** Leaves out the last column if the store knows no waiters. */
function leaseTable(rows: readonly Content[][], all: readonly Entry[]): Content {
  const heads = knowsWaiters(all) ? HEADS : HEADS.slice(0, -1)
  const cells = rows.map((row) => row.slice(0, heads.length))
  return html`<div class="card flush">${table(heads, cells)}</div>`
}

export function leasesView(listing: LeaseListing, { query }: ViewContext): View {
  const { items, gap, problems, hasOtherClients } = listing
  const filter = { view: 'leases', q: query.get('q')?.trim() ?? '' }
  // A filter shows a distribution's own leases in place of its row.
  const distributions = filter.q ? [] : listing.distributions
  const others = items.filter((entry) => !distributions.some((each) => belongsTo(entry, each)))
  const found = groupPermits(others).filter(({ entries }) =>
    entries.some(({ key, label, waiters = [] }) => matches(filter.q, [key, label, ...waiters])),
  )
  const render = (page: Row[]) =>
    leaseTable(
      page.flatMap((row) => (row.isSemaphore ? [semaphoreRow(row)] : row.entries.map(leaseRow))),
      items,
    )
  const nothing =
    items.length > 0
      ? empty('No lease matches', html`<a href="${link({ view: 'leases' })}">Show all leases</a>`)
      : !gap &&
        problems.length === 0 &&
        empty(
          hasOtherClients ? 'No lease is visible' : 'No key is held',
          'A lease appears here for as long as a process holds it.',
        )
  return {
    title: 'Leases',
    content: [
      html`<div class="row spread"><h1>Leases</h1>${gap !== 'unsupported' && filterForm(filter)}</div>`,
      gapNotice(listing, 'lease'),
      hasOtherClients &&
        html`<p class="muted">Other clients of this database use session locks. If they have the same namespace, they
          may hold keys that are not listed here.</p>`,
      distributionTable(distributions),
      found.length > 0 ? paged(found, query.get('page'), filter, render) : distributions.length === 0 && nothing,
    ],
  }
}

export function leaseView({ items, problems, gap }: Listing<Entry> & Checked, { key, settings }: ViewContext): View {
  const semaphore = groupPermits(items).find((row) => row.isSemaphore && row.key === key)
  const permits = semaphore && badge('busy', inUse(semaphore.entries))
  const heading = [
    html`<div class="row heading"><h1>${key}</h1>${permits}</div>`,
    gap &&
      note('Not all leases could be listed. If this key is a semaphore with over 64 permits, some may be missing.'),
  ]
  const [first] = items
  if (!first) {
    const nothing = problems.length === 0 && empty('The key is free', 'No process holds it.')
    return { title: key, content: [heading, nothing] }
  }
  const { waiters = [], slotOf } = first
  const suggest = (command: string, ...flags: string[]) =>
    keyCommand(command, slotOf === undefined ? first.key : key, [...settings.commandArgs, ...flags])
  const suggestions = [
    [semaphore ? 'to watch the first of these permits' : 'to watch', suggest('show', '--watch')],
    ['to take it from its holder', slotOf === undefined ? suggest('revoke') : undefined],
  ] as const
  const queue = waiters.length > MAX_NAMED && html`<ol>${waiters.map((each) => html`<li>${each}</li>`)}</ol>`
  return {
    title: key,
    content: [heading, leaseTable(items.map(leaseRow), items), card('Queue', queue), commands(suggestions)],
  }
}
