/**
 * Sends keep-alives, and decides whether one counts. The rule and its reason are in docs/internals/stores/etcd.md,
 * under "Confirming a keep-alive". Send every keep-alive through this class, which reveals a TTL only with a proof.
 */
import { StoreError } from '../../errors.js'
import type { Cancellation } from '../../store.js'
import { withUnknownEffect } from '../shared/outcomes.js'
import type { Client } from './client/client.js'
import { decodeLease, decodeTerm, leaseRequest } from './client/messages.js'
import type { ProtoMessage } from './client/protobuf.js'

const METHOD = 'Lease/LeaseKeepAlive'

/** The result of a transaction or a linearizable read, sent after the moment from which the caller counts the TTL. */
export interface Proof {
  readonly term: bigint
}

/** The response to a keep-alive. It may come from a leader that has been replaced. */
export class KeepAlive {
  readonly #client: Client
  readonly #id: bigint
  readonly #seconds: number
  readonly #term: bigint

  /** Uses a stream of its own, because etcd delays the response for an expired lease until its keys are deleted. */
  static async send(client: Client, id: bigint, signal: Cancellation): Promise<KeepAlive> {
    return new KeepAlive(client, id, await client.send(METHOD, leaseRequest(id), signal))
  }

  /** Uses one stream. Returns the responses in the order of `ids`, with `undefined` for any that the server omits. */
  static async sendMany(client: Client, ids: bigint[], signal: Cancellation): Promise<(KeepAlive | undefined)[]> {
    const responses = await client.sendMany(METHOD, ids.map(leaseRequest), signal)
    const byId = new Map(responses.map((response) => [decodeLease(response).id, response]))
    return ids.map((id) => {
      const response = byId.get(id)
      return response && new KeepAlive(client, id, response)
    })
  }

  private constructor(client: Client, id: bigint, response: ProtoMessage) {
    this.#client = client
    this.#id = id
    this.#seconds = decodeLease(response).seconds
    this.#term = decodeTerm(response)
  }

  /** Returns whether the etcd lease was granted with this TTL. That says nothing about the time that it has left. */
  wasGrantedFor(seconds: number): boolean {
    return this.#seconds === seconds
  }

  /**
   * Returns the TTL in seconds that the caller may count on, or 0 if the etcd lease has expired. Repeats a keep-alive
   * that is older than the proof, and rejects if the second one is too.
   */
  async confirm({ term }: Proof, signal: Cancellation): Promise<number> {
    // etcd always reports a term, but some servers that imitate it do not.
    if (this.#term >= term || this.#term === 0n) return this.#seconds
    const repeated = await KeepAlive.send(this.#client, this.#id, signal).catch((error) => {
      throw withUnknownEffect(error)
    })
    if (repeated.#term >= term) return repeated.#seconds
    throw new StoreError(`${this.#client.location}: a member has not caught up with the new leader`, 'unknown')
  }
}
