/** Plays random nights of a `once()` job on several replicas, and compares `min by (key)` with what happened. */
import { createFleet, DAY, MINUTE, SECOND } from './fleet.js'
import { minByKey } from './job-gauge.js'

const NIGHTS = 6
const [SCRAPE_MS, WATCH_MS] = [5 * SECOND, 4 * MINUTE]

/** Every replica is called each night, some twice. `code` replaces what is under test. */
export async function checkOnce(seed: number, tally, code = undefined): Promise<string[]> {
  const fleet = createFleet('2030-01-05T02:00Z', { seed: `once ${seed}`, ...(code && { code }) })
  const random = fleet.env.random.fork('world')
  const pick = (list) => list[random.below(list.length)]
  const boot = () => fleet.replica({ ttlMs: 30 * SECOND })
  const options = { everyMs: DAY, overdueAfterMs: 2 * DAY }
  const violations: string[] = []
  let replicas = Array.from({ length: 2 + random.below(3) }, boot)
  let hadFailed = false
  for (let night = 0; night < NIGHTS; night++) {
    replicas = replicas.map((each) => (each.isAlive && random.next() < 0.9 ? each : boot()))
    const ending = pick(['succeeds', 'succeeds', 'throws', 'dies'])
    let wasFoundDone = false
    let endedAt = Number.POSITIVE_INFINITY
    const call = async (replica) => {
      await replica.sleep(pick([0, 500, 6 * SECOND, MINUTE]) * random.next())
      const { reason } = await replica.leases.once('job', options, async () => {
        await replica.sleep(pick([0, 5 * SECOND]))
        endedAt = fleet.now()
        if (ending === 'dies') await replica.kill()
        if (ending === 'throws') throw new Error('the job failed')
      })
      wasFoundDone ||= reason === 'done'
    }
    for (const replica of [...replicas, pick(replicas), pick(replicas)]) call(replica).catch(() => {})
    let soon: number | undefined | null = null
    for (let ms = 0; ms < WATCH_MS; ms += SCRAPE_MS) {
      await fleet.env.advance(SCRAPE_MS)
      const value = minByKey(replicas)
      if (soon === null && fleet.now() > endedAt + SECOND) soon = value
    }
    if ((soon === 0) !== (ending === 'succeeds'))
      violations.push(`once gauge: ${soon} just after a run that ${ending} (seed ${seed})`)
    await fleet.env.advance(DAY - WATCH_MS)
    const isUnnoticed = ending === 'dies' && !wasFoundDone && !hadFailed
    const allowed = ending === 'succeeds' ? [undefined] : isUnnoticed ? [1, undefined] : [1]
    const value = minByKey(replicas)
    if (!allowed.includes(value)) violations.push(`once gauge: ${value} after a run that ${ending} (seed ${seed})`)
    hadFailed = ending === 'throws'
    tally[ending === 'succeeds' ? 'onceSuccesses' : 'onceFailures']++
  }
  return violations
}
