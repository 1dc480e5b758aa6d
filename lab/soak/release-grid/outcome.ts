/** What is measured in one run of a cell. Less is better in every figure. */
export const FIGURES = {
  overlaps: 'Keys taken from running work',
  lost: 'Leases lost',
  crashed: 'Crashes',
  closeFailed: 'Failures of close()',
  endFailed: 'Failures of pool.end()',
  failed: 'Failed calls',
  appFailed: "Application's failed queries",
  exitMs: 'Time to exit, ms',
  peak: 'Peak connections',
  logins: 'Logins',
} as const

export type Figure = keyof typeof FIGURES

export interface Outcome extends Record<Figure, number> {
  /** The worst delay of the event loop, averaged over about half a second. */
  stallMs: number
  /** The last error that counted towards each figure. */
  readonly errors: Partial<Record<Figure, string>>
}

export const FIGURE_NAMES = Object.keys(FIGURES) as Figure[]

export const emptyOutcome = (): Outcome =>
  ({ ...Object.fromEntries(FIGURE_NAMES.map((name) => [name, 0])), stallMs: 0, errors: {} }) as Outcome
