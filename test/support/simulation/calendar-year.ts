/** Three replicas run hourly, daily and monthly jobs through restarts, kills, outages and wrong clocks. */
import { createFleet, DAY, HOUR, MINUTE, SECOND } from './fleet.js'

export const ZONES = ['UTC', 'Europe/Berlin', 'America/New_York', 'Australia/Lord_Howe', 'Asia/Kathmandu']
const SKEW_MS = 90 * SECOND
/** A dead holder's TTL, and a few seconds to find the key free. */
const HEALTHY_MS = 20 * SECOND
const WORK_MS = 4 * SECOND
const JOBS = {
  hourly: { cron: '15 * * * *', catchUpMs: 5 * MINUTE },
  daily: { cron: '30 2 * * *', catchUpMs: HOUR },
  monthly: { cron: '0 0 1 * *', catchUpMs: HOUR },
  retried: { cron: '45 */6 * * *', catchUpMs: HOUR, retries: 2 },
}

/** Computes the planned times without croner, by reading the zone's clock every quarter of an hour. */
function plannedTimes(timeZone: string, from: number, to: number): Record<string, number[]> {
  const format = new Intl.DateTimeFormat('sv-SE', { timeZone, dateStyle: 'short', timeStyle: 'short' })
  const times = { hourly: [], daily: [], monthly: [], retried: [] }
  let lastDaily = ''
  for (let time = from - DAY; time < to; time += 15 * MINUTE) {
    const [date, clock] = format.format(time).split(' ')
    const isDaily = clock >= '02:30' && date !== lastDaily
    if (isDaily) lastDaily = date
    if (time <= from) continue
    if (isDaily) times.daily.push(time)
    if (clock.endsWith(':15')) times.hourly.push(time)
    if (clock === '00:00' && date.endsWith('-01')) times.monthly.push(time)
    if (/^(00|06|12|18):45$/.test(clock)) times.retried.push(time)
  }
  return times
}

/** Returns the violations, and how many planned times ended in each way. */
export async function runCalendar({ seed, timeZone, start, days, code = undefined }) {
  // Stack traces of refused calls would take a fifth of the time.
  Error.stackTraceLimit = 1
  const fleet = createFleet(start, { seed, ...(code && { code }) })
  const { clock, random } = fleet.env
  const [from, to] = [fleet.now(), fleet.now() + days * DAY]
  const planned = plannedTimes(timeZone, from, to)
  const violations: string[] = []
  const lives: { from: number; to: number }[] = []
  const outages: { from: number; to: number }[] = []
  const running = new Map<string, { held: boolean }>()
  const replicas = []
  let hasFaults = false

  const work = (key: string) => async (lease, _run, self) => {
    if (running.get(key)?.held) violations.push(`${key} overlaps itself at ${new Date(fleet.now()).toISOString()}`)
    running.set(key, lease)
    await self.sleep(random.next() * WORK_MS)
    if (key === 'retried' && hasFaults && random.next() < 0.5) return self.restart(SECOND)
    if (random.next() < 0.1) throw new Error('the job failed')
  }
  function boot(index: number): void {
    const replica = fleet.replica({ skewMs: (2 * random.next() - 1) * SKEW_MS })
    const life = { from: fleet.now(), to: Number.POSITIVE_INFINITY }
    lives.push(life)
    for (const [key, options] of Object.entries(JOBS)) replica.schedule({ ...options, timeZone }, work(key), key)
    const restart = (downMs: number, isGraceful = false) => {
      if (life.to > fleet.now()) clock.timer(downMs, () => boot(index))
      life.to = Math.min(life.to, fleet.now())
      return isGraceful ? replica.leases.close({ drainMs: 5 * SECOND }).catch(() => {}) : replica.kill()
    }
    replicas[index] = Object.assign(replica, { restart })
  }
  function cutStore(wantedMs: number): void {
    if (fleet.store !== 'up') return
    // Polling through long outages would take most of the time. Replicas stay down for longer.
    const ms = Math.min(wantedMs, 7 * MINUTE)
    fleet.store = random.next() < 0.7 ? 'down' : 'grace'
    outages.push({ from: fleet.now(), to: fleet.now() + ms })
    clock.timer(ms, () => (fleet.store = 'up'))
  }
  const duration = () => [5 * SECOND, MINUTE, 10 * MINUTE, 3 * HOUR][random.below(4)] * (0.2 + random.next())

  /** What the history has said about a time, and the times whose process failed just as it recorded the slot. */
  const reports: { key: string; outcome: string; first: number; last: number }[] = []
  const usedUp = new Set<string>()
  const seen = new Set<string>()
  fleet.intercept = ({ method, name, args, replica }) => {
    const stored = method === 'writeRecord' ? JSON.parse(args[1].value) : undefined
    for (const run of stored?.runs?.slice(0, 4) ?? []) {
      const report = { key: stored.key, outcome: run.outcome, first: run.first ?? run.slot, last: run.slot }
      if (!seen.has(JSON.stringify(report))) reports.push(report)
      seen.add(JSON.stringify(report))
    }
    const dice = hasFaults ? random.next() : 1
    if (dice < 0.001) void replica.restart(duration())
    else if (dice < 0.0015) cutStore(duration())
    if (stored?.times) {
      const id = `${name} ${stored.times.at(-1)}`
      clock.timer(100, () => (!replica.isAlive || fleet.store === 'down') && usedUp.add(id))
      clock.timer(SECOND, () => (!replica.isAlive || fleet.store === 'down') && usedUp.add(id))
    }
    return dice > 0.98 && hasFaults ? 'lose-reply' : undefined
  }
  const hourly = new Set(planned.hourly)
  for (const time of Object.values(planned).flat()) {
    const isHourly = hourly.has(time)
    if (random.next() > (isHourly ? 0.1 : 0.6)) continue
    clock.timer(time - from + (random.next() - 0.8) * 2 * SKEW_MS, () => {
      if (!hasFaults) return
      const [kind, ms, isGraceful] = [random.below(3), duration(), random.next() < 0.5]
      if (kind === 0) cutStore(ms)
      else
        for (const replica of kind === 1 ? replicas : [replicas[random.below(3)]]) void replica.restart(ms, isGraceful)
    })
  }

  for (const index of [0, 1, 2]) boot(index)
  await fleet.env.advance(MINUTE)
  hasFaults = true
  await fleet.until(to)
  hasFaults = false
  await fleet.env.advance(6 * HOUR)

  /** Returns whether one replica and the store were both up for long enough between the two times. */
  const wasHealthy = (earliest: number, latest: number) => {
    const near = outages.filter((outage) => outage.to > earliest && outage.from < latest)
    return lives.some((life) => {
      if (life.to < earliest || life.from > latest) return false
      return [earliest, life.from, ...near.map((outage) => outage.to)].some(
        (time) =>
          time >= Math.max(earliest, life.from) &&
          time + HEALTHY_MS <= Math.min(latest, life.to) &&
          near.every((outage) => outage.to <= time || outage.from >= time + HEALTHY_MS),
      )
    })
  }
  const starts = groupStarts(fleet.starts)
  const tally = { punctual: 0, late: 0, retried: 0, missed: 0, usedUp: 0 }
  for (const [key, { catchUpMs, retries = 0 }] of Object.entries(JOBS)) {
    const times = new Set(planned[key])
    for (const { plannedAt } of fleet.starts.filter((each) => each.key === key && each.plannedAt < to))
      if (plannedAt > from && !times.has(plannedAt))
        violations.push(`${key} ${new Date(plannedAt).toISOString()} was not planned`)
    for (const time of times) {
      const fail = (what: string) => violations.push(`${key} ${new Date(time).toISOString()} ${what}`)
      const own = starts.get(`${key} ${time}`) ?? []
      if (own.length > retries + 1) fail(`started ${own.length} times`)
      if (new Set(own.map(({ attempt }) => attempt)).size < own.length) fail('repeated an attempt')
      if (!startsInTime(own, time, catchUpMs)) fail('started outside its window')
      if (own.length > 1) tally.retried++
      if (own.length > 0) {
        tally[own[0].at > time + SKEW_MS + SECOND ? 'late' : 'punctual']++
        continue
      }
      const said = reports.filter((each) => each.key === key && each.first <= time && time <= each.last)
      if (usedUp.has(`${key} ${time}`)) tally.usedUp++
      else if (wasHealthy(time + SKEW_MS, time + catchUpMs - SKEW_MS)) fail('did not start, although it could have')
      else if (said.length === 0 || said.some(({ outcome }) => outcome === 'succeeded')) fail('was dropped silently')
      else tally.missed++
    }
  }
  return { violations, tally }
}

/**
 * The window of a first attempt counts from the planned time, and that of a retry from the failure before it. An
 * attempt is absent from `starts` if its process died before the work began.
 */
function startsInTime(starts, time: number, catchUpMs: number): boolean {
  let latest = time + catchUpMs + SKEW_MS + HEALTHY_MS
  for (let attempt = 1; starts.some((each) => each.attempt >= attempt); attempt++) {
    const at = starts.find((each) => each.attempt === attempt)?.at ?? latest
    if (at < time - SKEW_MS || at > latest) return false
    // The failure and the retry are timed by different clocks.
    latest = at + WORK_MS + catchUpMs + 2 * SKEW_MS + HEALTHY_MS
  }
  return true
}

function groupStarts(starts) {
  const groups = new Map()
  for (const each of starts)
    groups.set(`${each.key} ${each.plannedAt}`, [...(groups.get(`${each.key} ${each.plannedAt}`) ?? []), each])
  return groups
}
