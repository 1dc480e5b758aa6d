/** The notices that the store lacks records of jobs, or may lack some. */
import { explainHorizon, type Horizon } from '../../display/horizon.js'
import { type Content, html } from '../html.js'
import type { JobListing } from '../snapshots.js'
import { notice, plural, sentence } from './parts.js'

const NAMED_KEYS = 3

export const storeEventNotice = (event: Horizon | undefined): Content =>
  event && html`<p class="muted">${sentence(explainHorizon(event))}</p>`

export function shortfallNotice({ shortfall }: JobListing): Content {
  if (!shortfall) return undefined
  const body = html`The replica ${shortfall.label} reports ${plural(shortfall.jobCount, 'job')}, but the store lists
    ${shortfall.listed} of them. A failure may be hidden. If this lasts, read that replica's log.`
  return notice('warn', 'Some jobs are not listed', body)
}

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
