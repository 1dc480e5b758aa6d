/** Scenarios that compare fencing tokens with compare-and-set on a random token. */
import type { Lease } from '../../../src/core/lease.js'
import { Harness, TTL_MS } from './harness.js'
import type { Finding, Scenario, Tampering } from './scenario.js'

/** A resource that stores the token of its latest claimant. It ignores a claim if `isOlder` says that it is stale. */
class TokenResource<Token> {
  #token: Token | undefined
  readonly #isOlder: (token: Token, than: Token) => boolean

  constructor(isOlder: (token: Token, than: Token) => boolean) {
    this.#isOlder = isOlder
  }

  claim(token: Token): void {
    if (this.#token === undefined || !this.#isOlder(token, this.#token)) this.#token = token
  }

  /** Accepts a write only from the latest claimant. */
  write(token: Token): string {
    return this.#token === token ? 'accepted' : 'refused'
  }
}

interface ClaimOrder {
  readonly olderClaims: 'before' | 'after'
  readonly newerClaims: boolean
}

/** Pauses A until B has the key, and returns the results of their writes under each kind of token. */
async function play(harness: Harness, names: readonly [string, string], { olderClaims, newerClaims }: ClaimOrder) {
  const servers = harness.servers(3)
  const [a, b] = [harness.process(names[0], servers), harness.process(names[1], servers)]
  const byToken = new TokenResource<string>(() => false)
  const byFence = new TokenResource<bigint>((token, than) => token < than)
  const claim = (who: string, { owner, fence }: Lease) => {
    byToken.claim(owner)
    byFence.claim(fence)
    harness.log(who, 'claims the resource')
  }
  const write = (who: string, { owner, fence }: Lease) => {
    const results = { token: byToken.write(owner), fence: byFence.write(fence) }
    harness.log(who, `writes; by token ${results.token}, by fence ${results.fence}`)
    return results
  }
  const older = await a.acquire()
  if (olderClaims === 'before') claim(a.name, older)
  const resumed = a.pause(1.2 * TTL_MS)
  const newer = await b.acquire(2 * TTL_MS)
  if (newerClaims) claim(b.name, newer)
  await harness.runUntil(resumed)
  if (olderClaims === 'after') claim(a.name, older)
  return { late: write(a.name, older), current: newerClaims ? write(b.name, newer) : null }
}

export const randomToken: Scenario = {
  name: 'random-token',
  claim: "Sanfilippo: tokens need not increase, because a resource can compare and set the lock's random token.",
  experiment:
    'A claims the resource with its token, pauses until B has the key, and writes: ' +
    'once after B has claimed the resource, and once before.',
  expected:
    "Late write after the new holder's claim: refused by token, refused by fence. " +
    'Before it: accepted by token, accepted by fence.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const { late: after } = await play(harness, ['A', 'B'], { olderClaims: 'before', newerClaims: true })
    const { late: before } = await play(harness, ['C', 'D'], { olderClaims: 'before', newerClaims: false })
    const outcome =
      `Late write after the new holder's claim: ${after.token} by token, ${after.fence} by fence. ` +
      `Before it: ${before.token} by token, ${before.fence} by fence.`
    return { outcome, moments: harness.moments }
  },
}

export const randomTokenLatecomer: Scenario = {
  name: 'random-token-latecomer',
  claim: 'Sanfilippo: a random token is enough. In this variant the old holder pauses before claiming the resource.',
  experiment: 'A acquires and pauses. B acquires and claims the resource. A resumes and claims it too. Both write.',
  expected: 'Random token: old holder accepted, new holder refused. Fence: old holder refused, new holder accepted.',
  async run(tampering?: Tampering): Promise<Finding> {
    const harness = new Harness(tampering)
    const { late, current } = await play(harness, ['A', 'B'], { olderClaims: 'after', newerClaims: true })
    const outcome =
      `Random token: old holder ${late.token}, new holder ${current?.token}. ` +
      `Fence: old holder ${late.fence}, new holder ${current?.fence}.`
    return { outcome, moments: harness.moments }
  },
}
