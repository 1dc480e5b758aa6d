import type { Random } from '../../runtime/environment.js'

/** The number of name prefixes. Each client picks one at random, so collisions are uncommon. */
const ORIGINS = 256

/**
 * Allocates entry names, the last segment of an entry's key. Names are reused, also across clients, because etcd
 * indexes every deleted key until compaction and scans them all on each range read. Safety does not depend on unique
 * names: an entry is identified by its creation revision, and is only created if its key is absent.
 */
export class Names {
  readonly #random: Random
  readonly #free: number[] = []
  #origin: number
  #next = 0

  constructor(random: Random) {
    this.#random = random
    this.#origin = this.#choose()
  }

  take(): Name {
    return this.#named(this.#free.pop() ?? this.#next++)
  }

  giveBack({ number }: Name): void {
    this.#free.push(number)
  }

  /** Returns a replacement for a name that another client is using. */
  instead({ number, text }: Name): Name {
    if (this.#named(number).text === text) this.#origin = this.#choose()
    return this.#named(number)
  }

  #named(number: number): Name {
    return { number, text: `${this.#origin}-${number}` }
  }

  #choose(): number {
    return Math.floor(this.#random.next() * ORIGINS)
  }
}

export interface Name {
  /** Unique among this client's active claims. */
  readonly number: number
  readonly text: string
}
