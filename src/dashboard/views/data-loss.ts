/** The notices that the store lacks records of jobs, or may lack some. */
import { fullTime } from '../../display/wall-time.js'
import { type Content, html } from '../html.js'
import type { JobListing, StoreEvent } from '../snapshots.js'
import { notice, plural } from './parts.js'

const NAMED_KEYS = 3

/** If a loss `isKnown`, another notice gives the warning. */
export function storeEventNotice(event: StoreEvent | undefined, isKnown = false): Content {
  if (!event) return undefined
  const time = fullTime(event.at)
  const what = event.cause === 'start' ? `started at ${time}` : `was promoted from a replica at or before ${time}`
  const text = `The store ${what}. Earlier runs and pauses may be missing.`
  return event.isInGracePeriod && !isKnown
    ? notice('warn', 'Records may be lost', html`<p>${text}</p>`)
    : html`<p class="muted">${text}</p>`
}

export const shortfallNotice = ({ shortfall }: JobListing): Content =>
  shortfall &&
  notice(
    'warn',
    'Some jobs are not listed',
    html`<p>The replica ${shortfall.replica.label} reports ${plural(shortfall.replica.jobCount, 'job')}, but the store
      lists ${shortfall.listed} of them. A failure may be hidden. If this lasts, read that replica's log.</p>`,
  )

export function lostRecordsNotice({ lostKeys }: JobListing): Content {
  if (lostKeys.length === 0) return undefined
  const more = lostKeys.length > NAMED_KEYS && ` and ${lostKeys.length - NAMED_KEYS} more`
  return notice(
    'warn',
    'The store has lost records',
    html`<p>This page has seen records of ${plural(lostKeys.length, 'job')} that the store no longer has:
      ${lostKeys.slice(0, NAMED_KEYS).join(', ')}${more}.</p>
      <p>A failure may be hidden, a paused job may run, and work that was done may run again.</p>`,
  )
}
