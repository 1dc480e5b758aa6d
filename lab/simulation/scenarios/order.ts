/** A scenario about writes that arrive out of fencing token order. */
import { History } from '../history.js'
import { Resource } from '../resource.js'
import { Harness, TTL_MS } from './harness.js'
import type { Scenario } from './scenario.js'

export const orderOfUse: Scenario = {
  name: 'order-of-use',
  claim:
    'Sanfilippo: holders do not necessarily act in the order of their tokens. ' +
    'Kleppmann: a write can be in flight for longer than the lock lasts.',
  experiment: "The network delays A's write until B has acquired the key and written. No process is paused.",
  expected: "The second holder wrote first; the resource accepted only the second holder's write.",
  async run(tampering) {
    const harness = new Harness(tampering)
    const servers = harness.servers(3)
    const [a, b] = [harness.process('A', servers), harness.process('B', servers)]
    const history = new History(false)
    const resource = new Resource(history)
    const first = await a.acquire()
    a.connectOnly()
    const sentAt = harness.now
    const second = await b.acquire(2 * TTL_MS)
    resource.write(harness.now, 'second', second.fence, [2], 2)
    await harness.advance(sentAt + 1.2 * TTL_MS - harness.now)
    resource.write(harness.now, 'first', first.fence, [1], 1)
    const { writes } = history
    for (const { at, who, fence, outcome } of writes)
      harness.moments.push({ at, who: 'resource', what: `write by the ${who} holder, fence ${fence}: ${outcome}` })
    const accepted = writes.filter(({ outcome }) => outcome === 'accepted').map(({ who }) => who)
    const which = accepted.length === 1 ? `only the ${accepted[0]} holder's write` : 'both writes'
    const outcome = `The ${writes[0]?.who} holder wrote first; the resource accepted ${which}.`
    return { outcome, moments: harness.moments }
  },
}
