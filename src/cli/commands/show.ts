import { systemEnvironment } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import { EXIT } from '../exit.js'
import { holdingFacts, holdingJson, identity, takeIt } from '../output/holdings.js'
import { print, say } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { targetOf } from '../stores/target.js'
import { keyOf, withLeases } from './common.js'
import { intervalOf, watch } from './watch.js'

/** `holdfast show`: prints the lease on a key. Exits with 1 if the key is free. */
export async function show(parsed: Parsed): Promise<number> {
  const key = keyOf(parsed)
  const target = targetOf(parsed)
  const json = has(parsed, 'json')
  const intervalMs = intervalOf(parsed)
  const { clock } = systemEnvironment()
  const data = (holding: Holding | null) => holding && { ...holdingJson(holding, clock.wall()), store: target.place }
  return withLeases(target, async (leases, store) => {
    const format = (holding: Holding | null) => holdingFacts(key, holding, target, store, clock.wall())
    const poll = () => leases.inspect(key)
    if (intervalMs !== null) {
      const title = `holdfast show ${JSON.stringify(key)}`
      const identify = (holding: Holding | null) => holding && identity(holding)
      return watch({ title, place: target.place, poll, identity: identify, text: format, json: data }, intervalMs, json)
    }
    const holding = await poll()
    if (json) await print(`${JSON.stringify(data(holding), null, 2)}\n`)
    else if (holding) await print(format(holding))
    else say(`${JSON.stringify(key)} is free (store: ${target.place}); ${takeIt(key, target)}`)
    return holding ? EXIT.ok : EXIT.no
  })
}
