const PRIVATE = 'Only the dashboard and the CLI can reach this, through a private symbol.'
const STOPPABLE = 'Only 0.11.0 and earlier releases read this stored field.'

/**
 * Deliberate differences from the previous release, each with its reason. The key is the line that the failing
 * comparison prints. A break that affects a documented use also needs an upgrade step in the changelog.
 */
const ACCEPTED_BREAKS: Readonly<Record<string, string>> = {
  'holdfast.createLeases().__@OPERATOR_API.trigger: requires more arguments': PRIVATE,
  'holdfast.createLeases().__@OPERATOR_API.trigger(): may now be "repeats-work"': PRIVATE,
  'job#holdfast-history.runs[].stoppable: number': STOPPABLE,
  'job#holdfast-archive.failure.stoppable: number': STOPPABLE,
  'stored.runs[].stoppable: number': STOPPABLE,
}

export const withoutAccepted = (breaks: readonly string[]): string[] =>
  breaks.filter((line) => !Object.hasOwn(ACCEPTED_BREAKS, line))
