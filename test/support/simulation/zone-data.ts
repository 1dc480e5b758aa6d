/** Replicas whose time zone data differs, in virtual time. */
import { createFleet, HOUR } from './fleet.js'

/**
 * Each pair of names stands for one zone with two versions of its rules. In winter, 02:30 is 08:30 UTC for an `early`
 * replica, and 09:30 for a `late` one. They agree from 10 March to 3 November 2030.
 */
export const ZONES = { early: 'America/Regina', late: 'America/Denver' }
const STORED = '"timeZone":"Etc/GMT+7"'

/** `createLeases` is given a store that shows the stored zone under the replica's own name. */
function withZone(code, zone: string) {
  const own = `"timeZone":"${zone}"`
  const translate = (value, from: string, to: string) => {
    if (typeof value === 'string') return value.replaceAll(from, to)
    if (Array.isArray(value)) return value.map((each) => translate(each, from, to))
    if (value?.constructor !== Object) return value
    return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, translate(each, from, to)]))
  }
  const createLeases = (store, options) => {
    const read =
      (method: string) =>
      async (...args) =>
        translate(await store[method](...args), STORED, own)
    const reads = Object.fromEntries(['acquire', 'readRecord', 'peekRecord'].map((method) => [method, read(method)]))
    const writeRecord = (claim, record, call) => store.writeRecord(claim, translate(record, own, STORED), call)
    return code.createLeases({ ...store, ...reads, writeRecord }, options)
  }
  return { ...code, createLeases }
}

/** `codes` has the modules of each kind of replica. */
export function zoneFleet(codes, options = {}, start = '2030-01-10T06:00Z') {
  // Rare polls make a day pass quickly.
  const fleet = createFleet(start)
  const alerts = []
  const join = (kind: keyof typeof ZONES, more = {}, work = undefined) => {
    const replica = fleet.replica({ ownCode: withZone(codes[kind], ZONES[kind]), hasSteadyWall: false })
    const onAlert = (alert) => void alerts.push(`${alert.outcome} ${alert.plannedAt.toJSON()}`)
    replica.schedule(
      { cron: '30 2 * * *', timeZone: ZONES[kind], idlePollMs: HOUR / 4, onAlert, onError() {}, ...options, ...more },
      work,
    )
    return { ...replica, leave: () => fleet.env.runUntil(replica.leases.close({ drainMs: HOUR })) }
  }
  return {
    fleet,
    join,
    /** Takes a time such as `10T08:30`, in the month of the start. */
    until: (time: string) => fleet.until(`${start.slice(0, 8)}${time}Z`),
    /** What a user sees: the planned times that have started, the outcomes in the history, and anything amiss. */
    async result() {
      const { runs, problem } = await fleet.history()
      const warnings = fleet.warnings.filter((code) => code !== 'HOLDFAST_TIME_ZONE_DATA')
      const others = runs.map(({ outcome }) => outcome).filter((outcome) => outcome !== 'succeeded')
      return {
        started: fleet.started().map((time) => time.slice(8)),
        amiss: [...alerts, ...warnings, ...others, ...(problem ? [problem] : [])],
      }
    },
  }
}
