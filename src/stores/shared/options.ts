const BOUNDS_MS = { min: 1_000, max: 10_000 }

/** For how long a place in line is kept for who does not ask for it: as long as a lease would last, within bounds. Whoever is dead, or blocked for longer, has lost it. */
export const queueEntryTtl = (ttlMs: number): number => Math.min(Math.max(ttlMs, BOUNDS_MS.min), BOUNDS_MS.max)

/** The default and the bounds of `maxTtlMs`, which determines the restart grace period. */
export const MAX_TTL_MS = { default: 30_000, min: 1_000, max: 86_400_000 }
