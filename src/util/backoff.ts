/** How long to wait before asking again, in ms: doubling, capped, with "equal jitter" (between half and the whole). */
export function backoff(
  attempt: number,
  random: number,
  bounds: { readonly baseMs: number; readonly capMs: number },
): number {
  const ceiling = Math.min(bounds.capMs, bounds.baseMs * 2 ** Math.min(attempt, 30))
  return ceiling / 2 + (random * ceiling) / 2
}

/** How often a waiter asks when nothing tells it to. With notifications the poll is only a safety net. */
export const POLL = { baseMs: 20, capMs: 250 }
export const POLL_BESIDE_HINTS = { baseMs: 500, capMs: 4000 }
export const POLL_UNAVAILABLE = { baseMs: 50, capMs: 1000 }
