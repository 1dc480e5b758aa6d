import type { Environment } from '../../runtime/environment.js'
import type { Claim, ClaimRef, HeldRef } from '../../store.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Ear, Ears } from './hints.js'
import { type KeySpace, ownerField } from './keys.js'
import { type PassOver, Turns } from './turns.js'

const NOWHERE = '-'

/** Who of this process stands in line for something, and by what each of them is told. */
export class Places {
  readonly #hints: Ears
  readonly #keys: KeySpace
  /** Where they are told that it is their turn. */
  readonly channel: string
  /** Owners with a place, and whether what is told was heard when they last asked. */
  readonly #taken = new Map<string, boolean>()

  readonly #turns: Turns

  /** `passOver`: see {@link Turns}. */
  constructor(hints: Ears, keys: KeySpace, { clock, random }: Environment, passOver: PassOver) {
    this.#hints = hints
    this.#keys = keys
    this.channel = keys.turns(random.id())
    this.#turns = new Turns(clock, passOver)
  }

  /** For how long the claim wants a place, in ms, and where it can be told now. */
  wish({ queue, ttlMs }: Claim): { readonly stayMs: number; readonly channel: string } {
    if (!queue) return { stayMs: 0, channel: NOWHERE }
    const stayMs = queueEntryTtl(ttlMs)
    return { stayMs, channel: this.#hints.hears(this.channel) ? this.channel : NOWHERE }
  }

  /** By the answer to a claim: `q`: it has a place; `d`: the same, but the server has found nobody on the channel, or nobody who came. */
  answered(owner: string, channel: string, answer: string): void {
    if (!/^[qd] /.test(answer)) return this.leave(owner)
    const unheard = answer.startsWith('d')
    this.#taken.set(owner, channel !== NOWHERE && !unheard)
    if (unheard) this.#hints.doubt(channel)
  }

  leave(owner: string): void {
    this.#taken.delete(owner)
  }

  /** By the answer to a release: `y owner` is one of ours, whom nobody else tells that it is its turn; `t number` was told elsewhere. */
  passedOn(lease: string, answer: string): void {
    if (answer.startsWith('y ')) this.#hints.tell(this.channel, answer.slice(2))
    if (answer.startsWith('t ')) this.#turns.told(lease, answer)
  }

  close(): void {
    this.#turns.close()
  }

  /** What tells `ref`: a holder of its revocation, who has a place of its turn, anybody else that the key is free. */
  ear(ref: ClaimRef | HeldRef): Ear {
    const lease = this.#keys.lease(ref.key)
    if ('fence' in ref) return { channel: this.#keys.revoked, message: lease }
    const sinceAsked = this.#taken.get(ref.owner)
    if (sinceAsked === undefined) return { channel: lease, message: '' }
    return { channel: this.channel, message: ownerField(ref.owner), sinceAsked }
  }
}
