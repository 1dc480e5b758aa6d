/**
 * Whether a callback has no way to reach the transaction that it is given. Its `length` does not tell, because that is
 * also 0 with a rest or default parameter, as in a wrapper for tracing. A bound function hides its source.
 */
export function isBlind(work: (...args: never[]) => unknown): boolean {
  const source = work.length === 0 ? String(work) : ''
  return /^[^(]*\(\s*\)/.test(source) && !/\barguments\b|\[native code\]/.test(source)
}
