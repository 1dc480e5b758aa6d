/** A scenario about writes that arrive out of fencing token order. */
import { History } from '../history.js'
import { Resource } from '../resource.js'
import type { Scenario } from './scenario.js'
import { Stage, TTL_MS } from './stage.js'

export const orderOfUse: Scenario = {
  name: 'order-of-use',
  claim:
    'Sanfilippo: holders do not necessarily act in the order of their tokens. ' +
    'Kleppmann: a write can be in flight for longer than the lock lasts.',
  experiment: 'The network delays A\'s write until B has acquired the key and written. No process is paused.',
  expected: 'The second holder wrote first; the resource accepted only the second holder\'s write.',
  async run(tampering) {
    const stage = new Stage(tampering)
    const servers = stage.servers(3)
    const [a, b] = [stage.process('A', servers), stage.process('B', servers)]
    const history = new History(false)
    const resource = new Resource(history)
    const first = await a.gets()
    a.reaches()
    const sentAt = stage.now
    const second = await b.gets(2 * TTL_MS)
    resource.write(stage.now, 'second', second.fence, [2], 2)
    await stage.pass(sentAt + 1.2 * TTL_MS - stage.now)
    resource.write(stage.now, 'first', first.fence, [1], 1)
    const { writes } = history
    for (const { at, who, fence, outcome } of writes)
      stage.moments.push({ at, who: 'resource', what: `write by the ${who} holder, fence ${fence}: ${outcome}` })
    const accepted = writes.filter(({ outcome }) => outcome === 'accepted').map(({ who }) => who)
    const which = accepted.length === 1 ? `only the ${accepted[0]} holder's write` : 'both writes'
    const outcome = `The ${writes[0]?.who} holder wrote first; the resource accepted ${which}.`
    return { outcome, moments: stage.moments }
  },
}
