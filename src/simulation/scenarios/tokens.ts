/** Disputed: a random token, compared and set at the resource, in the place of a number that grows. */
import type { Lease } from '../../core/lease.js'
import type { Finding, Scenario, Tampering } from './scenario.js'
import { Stage, TTL_MS } from './stage.js'

/** A resource that knows who claimed it last. With `isOlder` it refuses those who come after their successor. */
class Claimed<Token> {
  #token: Token | undefined
  readonly #isOlder: (token: Token, than: Token) => boolean

  constructor(isOlder: (token: Token, than: Token) => boolean) {
    this.#isOlder = isOlder
  }

  claim(token: Token): void {
    if (this.#token === undefined || !this.#isOlder(token, this.#token)) this.#token = token
  }

  /** Check and set: taken only from who claimed it last. */
  write(token: Token): string {
    return this.#token === token ? 'accepted' : 'refused'
  }
}

interface Steps {
  readonly olderClaims: 'before' | 'after'
  readonly newerClaims: boolean
}

/** A is paused until B has the key; what becomes of their writes, by the random token and by the fence. */
async function play(stage: Stage, names: readonly [string, string], { olderClaims, newerClaims }: Steps) {
  const servers = stage.servers(3)
  const [a, b] = [stage.process(names[0], servers), stage.process(names[1], servers)]
  const byToken = new Claimed<string>(() => false)
  const byFence = new Claimed<bigint>((token, than) => token < than)
  const claim = (who: string, { owner, fence }: Lease) => {
    byToken.claim(owner)
    byFence.claim(fence)
    stage.tell(who, 'claims the resource')
  }
  const write = (who: string, { owner, fence }: Lease) => {
    const found = { token: byToken.write(owner), fence: byFence.write(fence) }
    stage.tell(who, `writes; by token ${found.token}, by fence ${found.fence}`)
    return found
  }
  const older = await a.gets()
  if (olderClaims === 'before') claim(a.name, older)
  const goesOn = a.paused(1.2 * TTL_MS)
  const newer = await b.gets(2 * TTL_MS)
  if (newerClaims) claim(b.name, newer)
  await stage.until(goesOn)
  if (olderClaims === 'after') claim(a.name, older)
  return { late: write(a.name, older), rightful: newerClaims ? write(b.name, newer) : null }
}

export const randomToken: Scenario = {
  name: 'random-token',
  claim:
    'Sanfilippo: no number that grows is needed; a resource that can compare can check the random token of the lock and set it.',
  experiment:
    'A claims the resource with its token, is paused until B has the key, and writes: once after B has claimed the resource, once before.',
  expected:
    'After the new holder has claimed the resource, the late write is refused by token and refused by fence; before, it is accepted by token and accepted by fence.',
  async run(tampering) {
    const stage = new Stage(tampering)
    const { late: after } = await play(stage, ['A', 'B'], { olderClaims: 'before', newerClaims: true })
    const { late: before } = await play(stage, ['C', 'D'], { olderClaims: 'before', newerClaims: false })
    const outcome =
      `After the new holder has claimed the resource, the late write is ${after.token} by token and ${after.fence} by fence; ` +
      `before, it is ${before.token} by token and ${before.fence} by fence.`
    return { outcome, moments: stage.moments }
  },
}

export const randomTokenLatecomer: Scenario = {
  name: 'random-token-latecomer',
  claim: 'Sanfilippo: the same claim, where the old holder had not yet touched the resource when it was paused.',
  experiment:
    'A has the key and is paused; B gets it and claims the resource; then A goes on, claims it too, and both write.',
  expected:
    'By token the old holder is accepted and the new one refused; by fence the old holder is refused and the new one accepted.',
  async run(tampering?: Tampering): Promise<Finding> {
    const stage = new Stage(tampering)
    const { late, rightful } = await play(stage, ['A', 'B'], { olderClaims: 'after', newerClaims: true })
    const outcome =
      `By token the old holder is ${late.token} and the new one ${rightful?.token}; ` +
      `by fence the old holder is ${late.fence} and the new one ${rightful?.fence}.`
    return { outcome, moments: stage.moments }
  },
}
