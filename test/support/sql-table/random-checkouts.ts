/** Drives `Checkouts` through a seeded list of events in virtual time, on a pool that the application also uses. */

import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { Checkouts } from '../../../src/stores/sql-table/pool/checkouts.js'
import { ConnectionLimit } from '../../../src/stores/sql-table/pool/connection-limit.js'
import { modelPool } from './model-pool.js'

/** Longer than the two minutes for which a login may stay open, once for each batch of waiting work. */
const DRAIN_MS = 900_000
/** Swallowed refusals in one second. Pacing allows two rounds of at most eight logins. */
const FLOOD = 30
/** How long the store waits for a listener's queries. */
const LISTENER_MS = 5_000

export function generate(seed: number) {
  const { random } = virtualEnvironment(seed)
  const pick = (...items) => random.pick(items)
  const driver = pick('pg', 'mysql2')
  const settings = {
    driver,
    size: pick(1, 2, 3, 4, 4, 10, 10, 20),
    isDedicated: random.chance(0.3),
    timeoutMs: pick(0, 0, 2_000, 10_000, 10_000, 150_000),
    neverWaits: driver === 'mysql2' && random.chance(0.15),
    lookupMs: pick(0, 0, 0, 0, 1_500),
    hookMs: pick(0, 0, 0, 0, 300, 7_000),
    listenerMs: pick(0, 0, 0, 60, 1_000, 1e9),
    callTimeoutMs: pick(500, 833, 1_666, 5_000),
    closeMs: pick(0, 1, 1, 200),
    latencyMs: pick(1, 1, 60, 400),
    hasReplied: random.chance(0.8),
    overdueMs: pick(0, 1_700),
  }
  const take = () => ['take', random.chance(0.25), pick(5, 5, 100, 1_500), pick('release', 'release', 'discard')]
  const wait = () => ['wait', pick(1, 50, 300, 800, 800, 2_000, 4_000, 12_000)]
  const server = () => ['server', pick('answers', 'loses', 'loses', 'refuses', 'unreachable'), pick(10, 10, 200, 4_000)]
  const load = () => ['load', pick(1, 2, settings.size), pick(20, 1_000, 6_000)]
  const login = () => [pick('answer', 'fail'), random.below(4)]
  const rare = () => pick(['purge'], ['purge'], ['unanswered'], ['unanswered'], ['pause', 2_000])
  const next = () => pick(take, take, take, take, wait, wait, wait, server, load, login, rare)()
  const events = [server(), ...Array.from({ length: 5 + random.below(35) }, next)]
  if (random.chance(0.05)) events.push(['wait', 130_000])
  if (random.chance(0.1)) events.push(['end'])
  return { settings, events }
}

/** Returns everything that the pool and the callers saw, and the invariants that were broken. */
export async function run({ settings, events }) {
  const environment = virtualEnvironment(0)
  const { clock, scheduler } = environment
  const trace: string[] = []
  const violations = new Set<string>()
  const log = (...parts) => {
    if (parts[0] === 'close-in-use') violations.add('closed in use')
    if (trace.push(`${Math.round(scheduler.now)} ${parts.join(' ')}`) > 200_000) throw new Error('endless loop')
  }
  const { pool, state, logins } = modelPool(settings, clock, log)
  const limit = new ConnectionLimit(pool)
  let used = 0
  let isDiscarding = false
  let unserved = 0
  const checkOut = (onLogin) => {
    log(onLogin ? 'ask' : 'purge')
    if (!onLogin) return pool.checkOut()
    if (++used > limit.size) violations.add(overdue > 0 ? 'share, with overdue work' : 'share')
    let place = 1
    const free = () => {
      used -= place
      place = 0
    }
    const give =
      (lent, how, lentAt = clock.now()) =>
      () => {
        log(how)
        // Work may close a connection on which its statement got no reply, or get it back through the pool.
        if (lent.isBusy() && !(how === 'discard' ? isDiscarding : unserved > 0) && clock.now() < lentAt + LISTENER_MS)
          violations.add('listener interrupted')
        free()
        lent[how]()
      }
    const lending = pool.checkOut(onLogin, free)
    lending.catch(free)
    return lending.then((lent) => ({ ...lent, release: give(lent, 'release'), discard: give(lent, 'discard') }))
  }
  const repliedAt = settings.hasReplied ? clock.now() : undefined
  const replies = { latencyMs: settings.latencyMs, repliedAt, unansweredAt: Number.NEGATIVE_INFINITY }
  const checkouts = new Checkouts({ ...pool, checkOut }, limit.size, replies, clock)
  let waiting = 0
  let takes = 0
  let overdue = 0
  const actions = {
    async take(isRenewal, holdMs, how) {
      const id = takes++
      waiting++
      await limit.take(isRenewal, () => true)
      // As in `Connections`, work that is overdue in the pool's queue frees its slot.
      let isOverdue = false
      const onLate = () => {
        if (checkouts.isLoggingIn) timer = clock.timer(settings.overdueMs, onLate)
        else if (overdue < limit.size) {
          isOverdue = true
          overdue++
          limit.free(isRenewal)
        }
      }
      let timer = settings.overdueMs ? clock.timer(settings.overdueMs, onLate) : undefined
      const onServed = () => {
        unserved--
        timer?.cancel()
      }
      unserved++
      try {
        const connection = await checkouts.take(isRenewal, settings.callTimeoutMs).finally(onServed)
        log('served', id)
        await new Promise((resolve) => clock.timer(holdMs, resolve))
        replies[how === 'release' ? 'repliedAt' : 'unansweredAt'] = clock.now()
        isDiscarding = how === 'discard'
        connection[how]()
        isDiscarding = false
      } catch (error) {
        log('rejected', id, error.message)
        if (error.message === 'refused') state.refusedAt.pop()
      }
      waiting--
      if (isOverdue) overdue--
      else limit.free(isRenewal)
    },
    load(count, holdMs) {
      const hold = (lent) => clock.timer(holdMs, lent.release)
      for (let i = 0; i < count && !settings.isDedicated; i++) pool.checkOut().then(hold, () => {})
    },
    server: (...mode) => (state.server = mode),
    answer: (index) => [...logins][index]?.answer(),
    fail: (index) => [...logins][index]?.fail(),
    purge: () => checkouts.purge(),
    unanswered: () => (replies.unansweredAt = clock.now()),
    pause: (ms) => scheduler.block(ms),
    end: () => (state.hasEnded = true),
    wait() {},
  }
  for (const [name, ...values] of events) {
    actions[name](...values)
    // After a failed ping, a request follows the purge at once.
    if (name !== 'purge') await environment.advance(name === 'wait' ? values[0] : 0)
    log('is', checkouts.isLoggingIn, checkouts.isSilent)
  }
  actions.server('answers', 10)
  await environment.advance(DRAIN_MS)
  // Only a pool's timeout ends the logins that the store cannot recognise.
  const isBlocked = waiting > 0
  for (const login of [...logins]) if (!login.isKnown) login.fail()
  await environment.advance(DRAIN_MS)
  if (isBlocked) violations.add(waiting > 0 || settings.timeoutMs ? 'unsettled' : 'behind an unknown login')
  if (used !== 0 || logins.size > 0 || state.places !== state.idle) violations.add('counters')
  if (clock.pendingTimers > 0) violations.add('timer')
  if (state.refusedAt.some((at, i, all) => all[i + FLOOD] < at + 1_000)) violations.add('flood')
  return { trace, violations }
}

/** Removes events and unusual settings for as long as `fails` stays true. */
export async function shrink(scenario, fails) {
  const usual = {
    driver: 'pg',
    size: 10,
    neverWaits: false,
    lookupMs: 0,
    hookMs: 0,
    listenerMs: 0,
    closeMs: 1,
    latencyMs: 1,
  }
  const { settings, events } = scenario
  const candidates = [
    ...events.map((_, i) => ({ settings, events: events.toSpliced(i, 1) })),
    ...Object.entries(usual)
      .filter(([name, value]) => settings[name] !== value)
      .map(([name, value]) => ({ settings: { ...settings, [name]: value }, events })),
  ]
  for (const each of candidates) if (await fails(each)) return shrink(each, fails)
  return scenario
}
