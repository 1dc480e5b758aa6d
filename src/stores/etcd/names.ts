import type { Random } from '../../runtime/environment.js'

/** So many clients find names of their own at the first try, more or less. */
const ORIGINS = 256

/**
 * What the entries of this client's claims are called, below the lease that they are for. etcd keeps an index of all names that ever were until its history is
 * compacted, and passes them whenever it looks through a lease's entries: so names are used again, by this client and by later ones. Nothing rests on
 * them. An entry is known by the revision at which it was created, and is only written where none is.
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

  /** Another client uses this one. */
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
  /** None of this client's claims has the same. */
  readonly number: number
  readonly text: string
}
