/**
 * Whether a callback has no way to reach the transaction that it is given, because it declares no parameter and does
 * not use `arguments`. `work.length` is also 0 with a rest or default parameter, so this examines the source too. A
 * bound function hides its source, and does not count as blind.
 */
export function isBlind(work: (...args: never[]) => unknown): boolean {
  const source = work.length === 0 ? String(work) : ''
  return /^[^(]*\(\s*\)/.test(source) && !/\barguments\b|\[native code\]/.test(source)
}
