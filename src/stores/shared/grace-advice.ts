/** The advice that ends the explanation of a restart grace period. It follows a sentence that gives the cause. */
import { forAudience } from '../../util/message-style.js'

const GRACE_PERIOD_PAGE = 'docs/stores/README.md#restart-grace-period'

/** A store does not know whether its options came from a URL. */
export const trustRestartAdvice = (url = 'the URL'): string =>
  `In development, add trust-restart=yes to ${url} ` +
  forAudience({ library: '(store option: trustRestart)', cli: '(or run with --trust-restart)' })

export const graceAdvice = (page = GRACE_PERIOD_PAGE, url?: string): string =>
  `${trustRestartAdvice(url)}. In production, that risks two holders; see ${page}`

/** Table leases and session locks ignore each other and have unrelated tokens, so only a new setup can just switch. */
export const tableAdvice = (database: 'postgres' | 'mysql'): string =>
  'For a new setup, add locks=table to the URL' +
  forAudience({ library: ` (or use ${database}TableStore)`, cli: '' }) +
  ', which needs no grace period on a durable server. ' +
  'An existing setup must follow "Changing stores" (docs/stores/README.md#changing-stores)'

/** Removes the advice from a member's explanation, so that a quorum can give it once. */
export const withoutGraceAdvice = (why: string): string =>
  why.replace(/\. (?:For a new setup|In development), add .*/s, '')
