import type { Random } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'

const BOUNDS = { baseMs: 100, capMs: 5_000 }
/** A term of this length resets the backoff. */
const STABLE_TERM_MS = 10_000

/** Spaces out campaigns, so that a leader that keeps failing does not spin and other candidates get a chance. */
export class ElectionBackoff {
  readonly #random: Random
  #shortTerms = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** Returns the pause after a term of the given length. Pass 0 after a failed campaign. */
  next(termMs: number): number {
    if (termMs >= STABLE_TERM_MS) this.#shortTerms = 0
    return backoff(this.#shortTerms++, this.#random.next(), BOUNDS)
  }
}
