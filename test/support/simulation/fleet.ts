/** Replicas that run `schedule()` in virtual time, each with its own clock and its own link to one memory server. */

import { virtualEnvironment } from '../../../lab/simulation/index.js'
import * as core from '../../../src/index.js'
import * as cron from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { plainClaim } from '../core/claims.js'

// A schedule without a zone warns on a host that is not on UTC.
process.env.TZ = 'UTC'

export const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000]
const idle = (_lease, _run, _self): unknown => undefined
const CALLS = ['acquire', 'renew', 'release', 'inspect', 'readRecord', 'writeRecord', 'peekRecord']

/** `code` replaces the modules under test with mutants. */
export function createFleet(start: string, { seed = 'fleet', roundTripMs = 60, code = { ...core, ...cron } } = {}) {
  const env = virtualEnvironment(seed, { wallMs: Date.parse(start) })
  const newServer = () => memoryServer({ environment: env })
  let machines = 0
  let writes = []
  const fleet = {
    env,
    server: newServer(),
    /** `down` refuses every call, and `grace` only acquisitions. */
    store: 'up' as 'up' | 'down' | 'grace',
    /** Sees each call as it reaches the server. It can throw, or return `'lose-reply'`. */
    intercept: (_call: { method: string; name: string; args: unknown[]; replica }): unknown => undefined,
    starts: [] as { key: string; plannedAt: number; attempt: number; at: number; replica: string }[],
    warnings: [] as string[],
    messages: [] as string[],
    events: [] as core.JobEvent[],
    now: () => env.clock.wall(),
    until: (time: string | number) => env.advance(new Date(time).getTime() - env.clock.wall()),
    loseData() {
      fleet.server = newServer()
      writes = []
    },
    /** The new server has no lease, and the records as they were at `time`. Set `keepsWrites` beforehand. */
    async restore(time: number) {
      const server = newServer()
      const store = server.connect()
      const call = { signal: new AbortController().signal, timeoutMs: SECOND }
      writes = writes.filter(({ at }) => at < time)
      for (const { key, record } of new Map(writes.map((each) => [each.key.name, each])).values()) {
        const claim = plainClaim('replay', { key })
        const { fence } = await store.acquire(claim, call)
        await store.writeRecord({ ...claim, fence }, record, call)
        await store.release(claim, call)
      }
      fleet.server = server
    },
    keepsWrites: false,
    /** What the replicas' probes report. */
    dataLoss: undefined as { cause: 'start' | 'promotion'; at: number } | undefined,
    /** Returns the planned times that have started, in order. */
    started: () => fleet.starts.map(({ plannedAt }) => new Date(plannedAt).toISOString().slice(0, 16)),
    /** Reads the history as an operator would, from a process that has no faults. */
    async history(key = 'job', options = undefined) {
      await using leases = code.createLeases(fleet.server.connect(), { environment: env })
      return await leases.history(key, options)
    },
    outcomes: async (key = 'job') => (await fleet.history(key))?.runs.map(({ outcome }) => outcome),
    replica,
  }

  function replica({ skewMs = 0, hasSteadyWall = true, ownCode = code, ...options } = {}) {
    const name = `replica ${++machines}`
    const machine = env.machine(name, { wallMs: env.clock.wall() + skewMs })
    const clock = Object.assign(machine.clock, { hasSteadyWall })
    const travel = () => core.sleep(clock, roundTripMs / 2)
    const connections = new WeakMap()
    const connection = () =>
      connections.get(fleet.server) ?? connections.set(fleet.server, fleet.server.connect()).get(fleet.server)
    const link =
      (method: string) =>
      async (...args) => {
        self.sent++
        await travel()
        if (fleet.store === 'down') throw new core.StoreError('connection refused', 'none')
        if (fleet.store === 'grace' && method === 'acquire')
          return { kind: 'not-ready', why: 'restarted', retryAfterMs: 1_000, restartGrace: true }
        const verdict = await fleet.intercept({ method, name: (args[0].key ?? args[0]).name, args, replica: self })
        const result = await connection()[method](...args)
        if (fleet.keepsWrites && result?.kind === 'written')
          writes.push({ at: fleet.now(), key: args[0].key, record: args[1] })
        await travel()
        if (verdict === 'lose-reply') throw new core.StoreError('connection reset', 'unknown')
        return result
      }
    const traits = { ...fleet.server.connect().traits, wakeup: 'poll' }
    const store = {
      name: 'link',
      traits,
      close: async () => {},
      async probe() {
        const { dataLoss } = fleet
        return { findings: [], dataLoss: dataLoss && { cause: dataLoss.cause, agoMs: fleet.now() - dataLoss.at } }
      },
      ...Object.fromEntries(CALLS.map((each) => [each, link(each)])),
    }
    const onWarning = ({ code, message }) => {
      fleet.warnings.push(code)
      fleet.messages.push(message)
    }
    const leases = ownCode.createLeases(store, { label: name, onWarning, ...options, environment: machine })
    leases.observeJobs((event) => fleet.events.push(event))
    const scheduled = new Map()
    const self = {
      name,
      clock,
      leases,
      /** Creates another `Leases` in the same process. */
      connect: (more = {}) => ownCode.createLeases(store, { onWarning, ...more, environment: machine }),
      isAlive: true,
      /** The number of calls that it has made to the store. */
      sent: 0,
      sleep: (ms: number) => core.sleep(clock, ms),
      /** Never resolves, so that work can return it. */
      kill() {
        self.isAlive = false
        clock.stop()
        return new Promise(() => {})
      },
      schedule(scheduleOptions, work = idle, key = 'job') {
        const recorded = (lease, run) => {
          fleet.starts.push({
            key,
            plannedAt: run.plannedAt.getTime(),
            attempt: run.attempt,
            at: fleet.now(),
            replica: name,
          })
          return work(lease, run, self)
        }
        // A key can have several schedules only with the same function.
        if (scheduled.get(key)?.work !== work) scheduled.set(key, { work, recorded })
        return ownCode.schedule(leases, key, scheduleOptions, scheduled.get(key).recorded)
      },
    }
    return self
  }

  return fleet
}
