/** A quorum whose members reply only when the test says so, in virtual time. */
import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import { StoreError } from '../../../src/errors.js'
import type { CallOptions, Claim, HeldRef, Holding, Store } from '../../../src/store.js'
import { QuorumAcquire } from '../../../src/stores/quorum/acquire.js'
import { QuorumContext } from '../../../src/stores/quorum/context.js'
import type { Member } from '../../../src/stores/quorum/member.js'
import { Members } from '../../../src/stores/quorum/members.js'
import { renew } from '../../../src/stores/quorum/renew.js'
import { virtualEnvironment } from '../../../src/verification/simulation/virtual-environment.js'
import { plainClaim } from '../../support/core/claims.js'

/** The name's hash is a multiple of 60, so its arbiter is always the first member that can be one. */
export const key = { namespace: 'default', name: 'report-68' }
export const TTL_MS = 10_000
export const HELD = { kind: 'held', queued: false } as const
/** The clock does not start at zero, where a time and a duration would be the same number. */
const START_MS = 80_000

export const claimOf = (overrides: Partial<Claim> = {}) => plainClaim('owner', { key, ttlMs: TTL_MS, ...overrides })
export const granted = (fence: bigint, ttlMs = TTL_MS) => ({ kind: 'granted', fence, ttlMs })
export const renewed = (fence: bigint, ttlMs = TTL_MS) => ({ kind: 'renewed', fence, ttlMs })
export const holding = (fence: bigint, details: Partial<Holding> = {}) => ({ fence, state: 'held', ...details })
export const failure = (effect: StoreError['effect'] = 'unknown') => new StoreError('the request failed', effect)

type Method = 'probe' | 'acquire' | 'renew' | 'release' | 'inspect'

class ScriptedMember {
  readonly store: Store
  member!: Member
  /** Replies that are given at once, to every request of a kind. */
  readonly always: Partial<Record<Method, () => unknown>> = { release: () => ({ kind: 'released' }) }
  readonly #requests: { method: Method; argument; call: CallOptions; settle?: (reply: unknown) => void }[] = []

  constructor(name: string, log: string[]) {
    const receive = (method: Method) => (argument, call) =>
      new Promise((resolve, reject) => {
        const settle = (reply: unknown) => (reply instanceof Error ? reject(reply) : resolve(reply))
        const standing = this.always[method]
        log.push(`${method} ${name}`)
        this.#requests.push({ method, argument, call, ...(!standing && { settle }) })
        if (standing) settle(standing())
      })
    const methods = ['probe', 'acquire', 'renew', 'release', 'inspect'] as const
    this.store = { name, ...Object.fromEntries(methods.map((method) => [method, receive(method)])) } as Store
  }

  /** Returns the latest request of a kind. */
  last(method: Method) {
    return this.#requests.findLast((each) => each.method === method) ?? assert.fail(`no ${method} was sent`)
  }

  /** Answers the oldest open request of a kind, or a later one, and lets the quorum react. An error rejects it. */
  async reply(method: Method, reply: unknown, index = 0): Promise<void> {
    const request = this.#requests.filter((each) => each.method === method && each.settle)[index]
    assert.ok(request?.settle, `${this.store.name} has no open ${method}`)
    request.settle(reply)
    delete request.settle
    await setImmediate()
  }

  grant = (fence = 5n, ttlMs = TTL_MS) => this.reply('acquire', granted(fence, ttlMs))
  refuse = (details = {}) => this.reply('acquire', { ...HELD, ...details })
  fail = (effect?: StoreError['effect']) => this.reply('acquire', failure(effect))
  confirm = (fence = 5n, ttlMs = TTL_MS) => this.reply('renew', renewed(fence, ttlMs))
  deny = (reason = 'missing') => this.reply('renew', { kind: 'lost', reason })
}

/**
 * Creates a quorum of the members a, b, c and so on, which have been probed unless they are named in `unprobed`. With
 * `hasClocks` they report their time. Every random number is `random`.
 */
export async function scriptedQuorum({
  size = 3,
  isFenced = true,
  timeoutMs = 100,
  hasClocks = false,
  unprobed = '',
  random = 0.5,
} = {}) {
  const virtual = virtualEnvironment(1, { offsetMs: START_MS })
  const { clock } = virtual
  const environment = { ...virtual, random: { next: () => random, id: () => 'id' } }
  const log: string[] = []
  const all = [...'abcde'.slice(0, size)].map((name) => new ScriptedMember(name, log))
  const stores = all.map(({ store }) => store)
  const context = new QuorumContext(new Members(stores, environment), environment, isFenced, timeoutMs)
  for (const [index, each] of all.entries()) {
    const id = each.store.name
    each.member = context.members.all[index]
    if (unprobed.includes(id)) continue
    each.always.probe = () => ({ id, ...(hasClocks && { serverTimeMs: clock.wall() }) })
    await each.member.probe()
  }
  log.length = 0

  /** Shows the result of an operation, and when it came, counted from the start of the test. */
  function observe(work: Promise<unknown>) {
    const seen = {
      outcome: undefined,
      error: undefined,
      endedAt: undefined,
      get isPending() {
        return seen.endedAt === undefined
      },
      /** Advances time until the operation ends. */
      end: () => virtual.runUntil(ended, 60_000).then(() => seen),
    }
    const record = (result: object) => void Object.assign(seen, result, { endedAt: clock.now() - START_MS })
    const ended = work.then(
      (outcome) => record({ outcome }),
      (error) => record({ error }),
    )
    return seen
  }

  const [a, b, c, d, e] = all
  const callOf = (options = {}) => ({ signal: new AbortController().signal, ...options })
  return {
    ...{ a, b, c, d, e, all, context, clock, observe },
    advance: virtual.advance,
    /** Returns the requests since the last call, such as `['acquire a', 'release b']`. */
    sent: () => log.splice(0),
    /** Returns what the quorum remembers about the owner token. */
    state: () => context.findState(claimOf()),
    acquire: (claim: Partial<Claim> = {}, call: Partial<CallOptions> = {}) =>
      observe(new QuorumAcquire(context, claimOf(claim), callOf(call), clock.now()).run()),
    renew(held: Partial<HeldRef> = {}) {
      const lease = { key, owner: 'owner', ttlMs: TTL_MS, lockDelayMs: 0, fence: 5n, fenceFloor: 0n, ...held }
      return observe(renew(context, lease, callOf()))
    },
  }
}

export type ScriptedQuorum = Awaited<ReturnType<typeof scriptedQuorum>>
