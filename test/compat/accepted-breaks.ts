const UNREAD = 'Only 0.9.5 and earlier read this field. 0.10.0 writes it, but neither reads nor requires it.'

/**
 * Deliberate differences from the previous release, each with its reason. The key is the line that the failing
 * comparison prints. A break that affects a documented use also needs an upgrade step in the changelog.
 */
const ACCEPTED_BREAKS: Readonly<Record<string, string>> = {
  'holdfast.createLeases().__@OPERATOR_API.pause(): may now be "spent"':
    'The operator API is not public. Only the dashboard of the same release calls it.',
  'stored.schedules[].confirmed.withdraws: number': UNREAD,
  'stored.runs[].controlled: number': UNREAD,
  'job#holdfast-history.schedules[].confirmed.withdraws: number': UNREAD,
  'job#holdfast-history.runs[].controlled: number': UNREAD,
  'job#holdfast-archive.failure.controlled: number': UNREAD,
  '#holdfast-replica-7.withdraws: number': UNREAD,
  '#holdfast-replica-N.withdraws: number': UNREAD,
}

export const withoutAccepted = (breaks: readonly string[]): string[] =>
  breaks.filter((line) => !Object.hasOwn(ACCEPTED_BREAKS, line))
