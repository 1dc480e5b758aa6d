import { currentOrLastRun } from '../../display/job-fields.js'
import { inspectWithReaders, isLocked, type KeyState } from '../../display/read-write.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { EXIT } from '../exit.js'
import { acquireAdvice, formatHoldingDetails, holdingIdentity, keyStateToJson } from '../output/holdings.js'
import { describeRun } from '../output/jobs.js'
import { print, say } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { describeTarget, resolveTarget, suggestCommand } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { parseKey, withLeases } from './common.js'
import { parseInterval, watch } from './watch.js'

/** `holdfast show`: prints the lease on a key, its readers and its last run. Exits with 1 if the key is free. */
export async function show(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const json = has(parsed, 'json')
  const intervalMs = parseInterval(parsed)
  const { clock } = systemEnvironment()
  const data = (state: KeyState, wall = clock.wall()) => {
    const fields = keyStateToJson(state, wall)
    return fields && { ...fields, store: target.location }
  }
  if (intervalMs !== null) {
    const title = `holdfast show ${JSON.stringify(key)}`
    const identity = ({ holding, readers, leftovers = [] }: KeyState) =>
      [holding, ...readers, ...leftovers].map((each) => each && holdingIdentity(each))
    return withLeases(target, (leases, store) => {
      const text = (state: KeyState) => formatHoldingDetails(key, state, target, store, clock.wall())
      const poll = () => inspectWithReaders(leases, key)
      return watch({ title, location: target.location, poll, identity, text, json: data }, intervalMs, json)
    })
  }
  // Closing the store waits for its configuration check, whose warning must precede the result.
  const { state, job, store, wall } = await withLeases(target, async (leases, store) => {
    const inspecting = inspectWithReaders(leases, key).then((state) => ({ state, wall: clock.wall() }))
    // An account may be allowed to read leases, but not records.
    const [inspected, job] = await Promise.all([inspecting, json ? null : leases.history(key).catch(() => null)])
    return { ...inspected, job, store }
  })
  const isHeld = isLocked(state)
  const run = job && currentOrLastRun(job)
  const lastRun = run ? `${describeRun(run)}; see ${suggestCommand(target, 'history', key)}` : undefined
  if (json) await print(`${JSON.stringify(data(state, wall), null, 2)}\n`)
  else if (isHeld) await print(formatHoldingDetails(key, state, target, store, wall, lastRun))
  else {
    const advice = storeUrlHint(key) || `; ${acquireAdvice(key, target)}`
    say(`${JSON.stringify(key)} is free ${describeTarget(target)}${advice}`)
    if (lastRun) say(`last run: ${lastRun}`)
  }
  return isHeld ? EXIT.ok : EXIT.no
}
