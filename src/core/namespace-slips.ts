/** Notices a namespace that contains the syntax of an environment file, which some loaders remove and others keep. */
import { forAudience } from '../util/message-style.js'
import type { Warn } from '../util/warnings.js'

const SLIPS: readonly (readonly [pattern: RegExp, description: string])[] = [
  [/\r$/, 'ends with a carriage return'],
  [/^[\s\u200b]|[\s\u200b]$/, 'begins or ends with white space'],
  [/^["'`‘“]|["'`’”]$/, 'begins or ends with a quotation mark'],
  [/\s#(?!\d)/, 'seems to include a comment'],
  [/\$[{(][A-Za-z_]|(?<![A-Za-z\d])\$[A-Z_]{2}/, 'seems to include a variable that was not expanded'],
]

/** Only warns, because correcting the namespace would move the locks of a working program. */
export function warnOfNamespaceSlip(namespace: string, warn: Warn): void {
  const slip = SLIPS.find(([pattern]) => pattern.test(namespace))?.[1]
  if (!slip) return
  const text =
    `The namespace ${JSON.stringify(namespace)} ${slip}. holdfast uses it as it is, so this process does not ` +
    'exclude processes that spell it differently. Check the file or variable that sets it. A corrected namespace has ' +
    'separate locks and job records, so read docs/stores/changing-stores.md before you change it.'
  // The CLI has already reported a carriage return, as HOLDFAST_CARRIAGE_RETURN.
  const message = forAudience({ library: text, cli: namespace.endsWith('\r') ? '' : text })
  if (message) warn('HOLDFAST_SUSPICIOUS_NAMESPACE', message, slip)
}
