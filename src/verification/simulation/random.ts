import type { Random } from '../../runtime/environment.js'

const ID_ALPHABET = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'
/** The length of a production owner token: 160 bits in base64url. */
const ID_LENGTH = 27

/** A deterministic random number generator for simulations. It is not cryptographically secure. */
export class SeededRandom implements Random {
  readonly seed: string
  #state: number

  constructor(seed: string | number) {
    this.seed = String(seed)
    this.#state = hash(this.seed)
  }

  /** Returns a number in [0, 1), using the Mulberry32 algorithm. */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state)
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32
  }

  id(): string {
    let text = ''
    while (text.length < ID_LENGTH) {
      // Each 30-bit value yields five characters.
      let bits = this.below(2 ** 30)
      for (let i = 0; i < 5; i++, bits >>>= 6) text += ID_ALPHABET[bits & 63]
    }
    return text.slice(0, ID_LENGTH)
  }

  /** Returns an integer from 0 to `limit - 1`. */
  below(limit: number): number {
    return Math.floor(this.next() * limit)
  }

  chance(probability: number): boolean {
    return this.next() < probability
  }

  pick<T>(items: readonly [T, ...T[]]): T {
    return items[this.below(items.length)] ?? items[0]
  }

  /** Creates an independent generator that depends only on the seed and `name`, not on earlier calls. */
  fork(name: string): SeededRandom {
    return new SeededRandom(`${this.seed}/${name}`)
  }
}

/** Computes FNV-1a with a final mixing step, so that similar seeds produce unrelated states. */
function hash(text: string): number {
  let value = 0x811c9dc5
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193)
  value = Math.imul(value ^ (value >>> 16), 0x85ebca6b)
  value = Math.imul(value ^ (value >>> 13), 0xc2b2ae35)
  return value ^ (value >>> 16)
}
