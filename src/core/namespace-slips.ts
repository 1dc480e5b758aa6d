/** Notices a namespace that contains the syntax of an environment file, which some loaders remove and others keep. */
import { forAudience, optionName } from '../util/message-style.js'
import type { Warn } from '../util/warnings.js'

type Slips = readonly (readonly [pattern: RegExp, description: string])[]

interface Naming {
  readonly namespace: string
  readonly allowUnusualNames: boolean
}

const CERTAIN: Slips = [
  [/\r$/, 'ends with a carriage return'],
  [/^[\s\u200b]|[\s\u200b]$/, 'begins or ends with white space'],
  [/^["'`‘“].*["'`’”]$/s, 'has quotation marks around it'],
]
const POSSIBLE: Slips = [
  [/^["'`‘“]|["'`’”]$/, 'begins or ends with a quotation mark'],
  [/\s#(?!\d)/, 'seems to include a comment'],
  [/\$[{(][A-Za-z_]|(?<![A-Za-z\d])\$[A-Z_]{2}/, 'seems to include a variable that was not expanded'],
]

const findSlip = (slips: Slips, { namespace, allowUnusualNames }: Naming): string | undefined =>
  allowUnusualNames ? undefined : slips.find(([pattern]) => pattern.test(namespace))?.[1]

/** The option comes first, because correcting the namespace moves the locks of a working program. */
function describeSlip({ namespace }: Naming, slip: string): string {
  const confirm = forAudience({
    library: 'set allowUnusualNames: true',
    cli: `pass ${optionName('allowUnusualNames')}`,
  })
  return (
    `namespace ${JSON.stringify(namespace)} ${slip}, so this process would not exclude those that spell it ` +
    `differently. If all of your processes spell it this way, ${confirm}. A corrected namespace has separate locks ` +
    'and job records, so read docs/stores/changing-stores.md before you change it'
  )
}

/** Returns why no lease may be acquired in the namespace, if that is so. */
export function namespaceRefusal(naming: Naming): string | undefined {
  const slip = findSlip(CERTAIN, naming)
  return slip && `the ${describeSlip(naming, slip)}`
}

export function warnOfNamespaceSlip(naming: Naming, warn: Warn): void {
  const slip = !findSlip(CERTAIN, naming) && findSlip(POSSIBLE, naming)
  if (slip) warn('HOLDFAST_SUSPICIOUS_NAMESPACE', `The ${describeSlip(naming, slip)}.`, slip)
}
