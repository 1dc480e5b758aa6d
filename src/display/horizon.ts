/** How far back the store's records of jobs can be trusted. */
import { fullTime } from './wall-time.js'

/** Nothing may ever replace a lost record, so its notice ends after this time. */
export const NOTICE_MS = 86_400_000

/** For this long after an event, replicas may still be writing their jobs back. */
export const RESTORING_MS = 300_000

export const RESTORING =
  'the list may be incomplete, because running replicas need about a minute to restore any job that the store lacks'

/** An event within the last day, before which the store may lack failures and pauses. */
export type Horizon = Readonly<{ cause: keyof typeof EVENTS; at: number }>

export const EVENTS = { start: 'started', promotion: 'was promoted', loss: 'lost records' }

export const explainHorizon = ({ cause, at }: Horizon): string =>
  `the store ${EVENTS[cause]} at ${cause === 'start' ? '' : 'or before '}${fullTime(at)}; ` +
  'earlier runs and pauses may be missing'
