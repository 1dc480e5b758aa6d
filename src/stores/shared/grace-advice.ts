/** How a store reports a restart grace period. The advice follows a sentence that gives the cause. */
import type { AcquireOutcome } from '../../store.js'
import { forAudience, formatMs } from '../../util/message-style.js'
import type { GraceFinding } from '../../util/trial.js'

/** A store does not know whether its options came from a URL. */
export const trustRestartAdvice = (url = 'the URL'): string =>
  `In development, add trust-restart=yes to ${url} ` +
  forAudience({ library: '(store option: trustRestart)', cli: '(or run with --trust-restart)' })

export const graceAdvice = (page = 'docs/stores/README.md#restart-grace-period', url?: string): string =>
  `${trustRestartAdvice(url)}. In production, that risks two holders; see ${page}`

/** Table leases and session locks ignore each other, so an existing setup cannot just change its URL. */
export const TABLE_ADVICE =
  'The lease table, which is the default, needs no grace period on a durable server. ' +
  'To switch to it, follow "Changing stores" (docs/stores/changing-stores.md)'

/** `cause` is `why` without the advice, which a quorum gives only once. */
export type NotReady = Extract<AcquireOutcome, { kind: 'not-ready' }> & { readonly cause?: string | undefined }

export function graceRefusal({ why, cause }: Pick<NotReady, 'why' | 'cause'>, leftMs: number): NotReady {
  return { kind: 'not-ready', why, cause, retryAfterMs: Math.ceil(leftMs), restartGrace: true }
}

export function graceFinding(location: string, leftMs: number, why: string): GraceFinding {
  const message = `${location}: not ready for another ${formatMs(Math.ceil(leftMs))}: ${why}`
  return { level: 'warning', message, restartGrace: true, isIncident: true }
}
