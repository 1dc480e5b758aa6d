/** Returns a retry delay in milliseconds: capped exponential backoff, with jitter between 50% and 100% of it. */
export function backoff(
  attempt: number,
  random: number,
  bounds: { readonly baseMs: number; readonly capMs: number },
): number {
  const ceiling = Math.min(bounds.capMs, bounds.baseMs * 2 ** Math.min(attempt, 30))
  return ceiling / 2 + (random * ceiling) / 2
}
