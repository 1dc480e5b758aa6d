const PAID_TWICE = 'Its result changed with each lease, so a retry paid twice.'

/**
 * Deliberate differences from the previous release, each with its reason. The key is the line that the failing
 * comparison prints. A break that affects a documented use also needs an upgrade step in the changelog.
 */
const ACCEPTED_BREAKS: Readonly<Record<string, string>> = {
  'holdfast.LeaseLostError.prototype.reason: may now be "work-failed"':
    'Work that rejects aborts its signal, so that its other branches stop. A program must tell that from a loss.',
  'holdfast/fencing.idempotencyKey: removed': PAID_TWICE,
  './fencing idempotencyKey: function': PAID_TWICE,
  'holdfast.createLeases().__@OPERATOR_API.checkStore().problems.restartGrace: removed':
    'Only the dashboard can reach this, through a private symbol, and it no longer needs the field.',
}

export const withoutAccepted = (breaks: readonly string[]): string[] =>
  breaks.filter((line) => !Object.hasOwn(ACCEPTED_BREAKS, line))
