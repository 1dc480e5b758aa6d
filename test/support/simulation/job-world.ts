/** Plays a random history of one scheduled job, and writes down what really happened and what a monitor saw. */
import { explain as currentExplain } from '../../../src/display/job-reasons.js'
import { missedTimes } from '../../../src/display/missed-times.js'
import { mayOfferRerun, undoneTimes } from '../../../src/display/undone.js'
import { StoreError } from '../../../src/index.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { plainClaim } from '../core/claims.js'
import { createFleet, HOUR, MINUTE, SECOND } from './fleet.js'

export const SKEW_MS = 15 * SECOND
export const TTL_MS = 30 * SECOND
const START = '2030-01-05T00:03Z'
const LENGTH_MS = 90 * MINUTE
const CALL = { signal: new AbortController().signal, timeoutMs: SECOND }
const NEVER = Number.POSITIVE_INFINITY

export const time = (ms: number) => new Date(ms).toISOString().slice(11, 19)
export const overlaps = (spans, from: number, to: number) => spans.some((each) => each.from <= to && each.to >= from)

const nothing = () => {}

const every = (cron: string, minutes: number, offset = 0) => ({
  cron,
  periodMs: minutes * MINUTE,
  offsetMs: offset * MINUTE,
})
/** The first two have the same times. */
const CALENDARS = [
  every('*/10 * * * *', 10),
  every('0,10,20,30,40,50 * * * *', 10),
  every('5,25,45 * * * *', 20, 5),
  every('*/15 * * * *', 15),
]
const INTERVALS = [every('@every 10m', 10), CALENDARS[1], every('@every 17m', 17), every('@every 900s', 15)]
const DAILY = every('0 0 * * *', 24 * 60)

/** Each history draws a few of these, so that the others do not drown them out. */
const ENDINGS = [
  'throw',
  'crash at once',
  'crash later',
  'hang',
  'slow',
  'fail slowly',
  'succeed in an outage',
  'fail in an outage',
]
const FAULTS = [
  ...['outage', 'history outage', 'kill at a request', 'restart', 'all down', 'hold'],
  ...['flush', 'failover', 'deploy', 'new schedule', 'canary', 'clock step', 'clock ahead'],
  ...['snapshot', 'long outage', 'receiver down', 'receiver gone'],
]
/** An operator acts in every third history. */
const OPERATIONS = ['pause', 'pause for a time', 'trigger', 'backfill', 'lose a resume']
/** How work that is going to be stopped looks for that. */
const WATCHES = ['signal', 'held', 'assertHeld', 'nothing']

/**
 * `code` and `explain` replace what is under test, and every other replica has `otherCode`. `only` names the endings
 * and faults to use. With `presses`, an operator presses the Reruns that are offered.
 */
export async function playJob(
  seed: number,
  { code = undefined, explain = currentExplain, only = undefined, otherCode = undefined, presses = false } = {},
) {
  // Stack traces of refused calls would take a fifth of the time.
  Error.stackTraceLimit = 1
  const fleet = createFleet(START, { seed: `job ${seed}`, ...(code && { code }) })
  const { env, now } = fleet
  const { clock } = env
  const random = env.random.fork('world')
  const pick = (list) => list[random.below(list.length)]
  const some = (list, most: number) => Array.from({ length: random.below(most + 1) }, () => pick(list))
  // Retries and recoveries need several draws to coincide, so every fourth history has them.
  const recovers = !only && seed % 4 === 0
  const options = {
    catchUpMs: pick([2 * MINUTE, 2 * MINUTE, HOUR]),
    retries: pick(recovers ? [0, 2, 2, 2] : [0, 0, 2]),
    ...(random.next() < 0.7 && { maxHoldMs: pick([3, 12]) * MINUTE }),
  }
  const [endings, faults] = only
    ? [ENDINGS, FAULTS].map((list) => list.filter((each) => only.includes(each)))
    : [some(ENDINGS, 2), some(FAULTS, 3)]
  if (recovers) endings.push('throw', 'succeed in an outage')
  const operations = OPERATIONS.filter((each) => (only ? only.includes(each) : seed % 3 === 0 && random.next() < 0.5))
  const has = (option: string) => (only ? only.includes(option) : random.next() < 0.2)
  if (has('jitter')) options.jitterMs = pick([20 * SECOND, HOUR])
  // A sleeping replica does not displace another schedule, as the manual says.
  if (has('sleep') && !faults.includes('canary')) options.idlePollMs = pick([MINUTE, NEVER])
  const limit = has('limit') && { maxRunningJobs: 1 }
  if (!only && seed % 2 === 1) options.recordErrors = true
  const stopper = (only ? only.includes('stop') : seed % 8 === 6) && fleet.replica({ label: 'stopper' }).leases
  // These go by the seed's number, so that they leave the draws of other histories alone.
  const takes = (name: string, isTurn: boolean) => (only ? only.includes(name) : isTurn)
  const calendars = takes('interval', seed % 7 === 3) ? INTERVALS : CALENDARS
  const pausesInRuns = takes('pause in a run', seed % 12 === 0)
  if (pausesInRuns) endings.push('fail slowly', 'crash slowly')
  if (takes('skip', seed % 5 === 4)) {
    Object.assign(options, { skipWhileRunning: true, maxHoldMs: pick([12, 25, 25]) * MINUTE })
    endings.push('slow', 'slow', 'slow')
    if (takes('rerun', seed % 10 === 9)) operations.push('rerun', 'rerun', ...(only ? [] : ['run now']))
  }
  if (takes('withdraw', seed % 6 === 3 && seed % 10 !== 9))
    operations.push('withdraw', 'withdraw', ...(only ? [] : ['withdraw', 'withdraw']))
  const lacksAlerts = takes('no onAlert', seed % 11 < 3)
  const hasSomeAlerts = takes('some onAlert', seed % 11 === 0)
  if (lacksAlerts && !only) endings.push('crash at once', 'crash later')
  if (presses) {
    endings.push('throw', pick(['crash at once', 'crash later']))
    faults.push(pick(['all down', 'hold', 'kill at a request']))
    operations.push(pick(['pause', 'pause for a time', 'run now']))
    options.retries = pick([0, 2, 3])
  }
  if (takes('retry delay', seed % 4 === 1)) options.retryDelayMs = options.catchUpMs === HOUR ? 3 * MINUTE : 20 * SECOND
  const failureRate = presses ? 0.5 : pick(recovers || options.skipWhileRunning ? [0.5, 1] : [0.2, 0.5, 1])
  const truth = {
    from: now(),
    options,
    faults: [...endings, ...faults, ...operations],
    /** The longest delay that jitter may add to a start. */
    jitterOf: ({ periodMs }) => Math.min(options.jitterMs ?? 0, options.catchUpMs / 2, periodMs / 2),
    /** The most that `retryDelayMs` adds to a pause. */
    retryDelayMs: options.retryDelayMs ? options.retryDelayMs + 45 * SECOND : 0,
    isOperated: operations.length > 0 || pausesInRuns,
    /** The schedule that the operator wants, from each time on. */
    intended: [{ from: now(), calendar: pick(calendars) }],
    lives: [],
    runs: [],
    /** The runs that a trigger started. */
    triggered: [],
    triggers: [],
    offers: [],
    presses: [],
    pauses: [],
    stops: [],
    /** The requests that `stopJob()` has stored, also for triggered runs. Each replaces the one before. */
    storedStops: [],
    errors: [],
    /** Each call of `onAlert`, and those that the receiver took. */
    calls: [],
    alerts: [],
    crashWarnings: [],
    outages: [],
    holds: [],
    /** The runs of another job, which fill a replica's limit. */
    neighbours: [],
    wrongClocks: [],
    losses: [] as number[],
    checks: [],
    /** What each replica reported as `holdfast_job_last_run_failed`. */
    scrapes: [],
  }
  /** How long the receiver refuses each alert. */
  let receiverDownMs = 0
  const span = (list, ms: number, more = {}) => list.push({ from: now(), to: now() + ms, ...more })
  const alive = () => truth.lives.filter(({ to }) => to === NEVER)
  const intended = () => truth.intended.at(-1).calendar

  function scrape(lives = alive()) {
    for (const life of lives.filter(({ to, isOther }) => to === NEVER && !isOther)) {
      const hasFailed = life.replica.leases[JOBS].health().find(({ key }) => key === 'job')?.hasLastRunFailed
      truth.scrapes.push({ life, at: now(), value: hasFailed === undefined ? undefined : Number(hasFailed) })
    }
  }
  function stop(life, isGraceful = false) {
    if (life.to !== NEVER) return undefined
    life.to = now()
    life.wasClosed = isGraceful
    if (isGraceful) return void life.replica.leases.close({ drainMs: 5 * SECOND }).catch(() => {})
    for (const run of [...truth.runs, ...truth.triggered])
      if (run.life === life && !run.outcome) Object.assign(run, { outcome: 'died', to: now() })
    return life.replica.kill()
  }
  /** A supervisor starts the replica again, with the schedule that is wanted by then. */
  function restart(life, downMs: number, isGraceful = false) {
    if (life.to === NEVER && !life.isCanary) clock.timer(downMs, () => boot())
    return stop(life, isGraceful)
  }
  const work =
    (life) =>
    async (lease, { plannedAt, attempt, triggered }, self, onStop) => {
      const run = { life, plannedAt: +plannedAt, attempt, from: now(), to: NEVER, outcome: undefined }
      const end = (outcome: string) => run.outcome ?? Object.assign(run, { outcome, to: now() })
      truth[triggered ? 'triggered' : 'runs'].push(run)
      scrape()
      const willBeStopped = stopper && !triggered && truth.runs.length % 3 === 0
      if (willBeStopped) clock.timer(SECOND, () => void stopRun(run))
      run.watches = willBeStopped ? WATCHES[(Math.floor(seed / 8) + truth.runs.length) % WATCHES.length] : 'signal'
      // Reading the lease's signal would count as watching it.
      const unobserve = self.leases.observe(({ type, key, fence, reason }) => {
        const isOwnLoss = type === 'lost' && key === 'job' && fence === lease.fence
        if (isOwnLoss && reason === 'closed' && !run.outcome) run.wasShutDown = true
        if (isOwnLoss) end('lost')
        if (run.outcome) unobserve()
      })
      void watchForStop(run, lease, self, () => {
        run.wasStopped ??= !run.outcome
        end('failed')
        onStop()
      })
      const ending = endings.length > 0 && random.next() < failureRate ? pick(endings) : 'return'
      if (ending === 'crash at once' && life.to === NEVER) return restart(life, 20 * SECOND)
      if (ending === 'hang') return new Promise(() => {})
      if (ending.endsWith('in an outage')) {
        await self.sleep(2 * SECOND)
        outage((20 + 98 * random.next()) * SECOND)
      }
      const isSlow = ending.includes('slow')
      if (isSlow && pausesInRuns) clock.timer(15 * SECOND, () => void pause(true, nothing, 45 * SECOND))
      const longestMinutes = options.skipWhileRunning ? 24 : 9
      if (isSlow || random.next() < 0.7)
        await self.sleep(isSlow ? (2.5 + longestMinutes * random.next()) * MINUTE : random.next() * 5 * SECOND)
      if (/^crash (later|slowly)/.test(ending) && life.to === NEVER) return restart(life, duration())
      const fails = ending === 'throw' || ending.startsWith('fail')
      end(fails ? 'failed' : 'succeeded')
      if (fails) throw new Error('the job failed')
    }
  /** A stop leaves the lease valid. */
  async function watchForStop(run, lease, self, onStop) {
    const stopIfValid = () => lease.remainingMs > 0 && onStop()
    if (run.watches === 'signal') lease.signal.addEventListener('abort', stopIfValid)
    for (; /held/i.test(run.watches) && !run.outcome; await self.sleep(SECOND)) {
      try {
        if (run.watches === 'assertHeld') lease.assertHeld()
        else if (!lease.held) return stopIfValid()
      } catch {
        return stopIfValid()
      }
    }
  }
  function noteStop(result) {
    if (/asked|cancelled/.test(result?.outcome)) truth.storedStops.push({ plannedAt: +result.run.slot, at: now() })
  }
  async function stopRun(run) {
    const entry = { plannedAt: run.plannedAt, at: NEVER, run }
    truth.stops.push(entry)
    const result = await stopper.stopJob('job').catch(nothing)
    noteStop(result)
    if (/asked|cancelled/.test(result?.outcome) && +result.run.slot === run.plannedAt) entry.at = now()
  }
  function boot(calendar = intended(), isCanary = false) {
    const skewMs = Math.round((2 * random.next() - 1) * SKEW_MS)
    const onWarning = ({ code, message }) => {
      const [, plannedAt] = (code === 'HOLDFAST_JOB_DIED' && /^The job "job".* run for (\S+),/.exec(message)) || []
      if (plannedAt) truth.crashWarnings.push({ life, plannedAt: Date.parse(plannedAt), at: now() })
    }
    const isOther = !!otherCode && (seed + truth.lives.length) % 2 === 0
    const ownCode = isOther ? otherCode : undefined
    const replica = fleet.replica({ skewMs, hasSteadyWall: false, ttlMs: TTL_MS, onWarning, ownCode, ...limit })
    const hasAlerts = !lacksAlerts || (hasSomeAlerts && truth.lives.length % 2 === 1)
    const life = { replica, name: replica.name, calendar, isCanary, isOther, hasAlerts, skewMs, from: now(), to: NEVER }
    truth.lives.push(life)
    scrape([life])
    clock.timer(SECOND, () => scrape([life]))
    const onError = (_error, { plannedAt, attempt }) => truth.errors.push({ plannedAt: +plannedAt, attempt, at: now() })
    const onAlert = (alert) => {
      const call = { ...alert, plannedAt: +alert.plannedAt, at: now(), life }
      truth.calls.push(call)
      const first = truth.calls.find(({ plannedAt }) => plannedAt === call.plannedAt)
      if (now() < first.at + receiverDownMs) throw new Error('the receiver is down')
      truth.alerts.push(call)
    }
    replica.schedule(
      { ...options, cron: calendar.cron, onError, ...(hasAlerts && { onAlert }) },
      (...args) => new Promise((resolve, reject) => work(life)(...args, resolve).then(resolve, reject)),
    )
    const neighbour = async (lease) => {
      const run = { life, from: now(), to: now() + pick([2, 4]) * MINUTE }
      truth.neighbours.push(run)
      lease.signal.addEventListener('abort', () => (run.lostAt = now()))
      await replica.sleep(run.to - run.from)
    }
    if (limit) replica.schedule({ cron: '19,44 * * * *', idlePollMs: NEVER, onError: nothing }, neighbour, life.name)
    return life
  }

  fleet.keepsWrites = true
  let killAtRequest = 0
  fleet.intercept = ({ method, name, replica }) => {
    const isCut = truth.outages.some(({ to, isPartial }) => isPartial && now() < to)
    if (isCut && name !== 'job' && method !== 'peekRecord') throw new StoreError('permission denied', 'none')
    if (method !== 'writeRecord') return
    const life = truth.lives.find((each) => each.replica === replica)
    if (life && killAtRequest > 0 && --killAtRequest === 0) void restart(life, 20 * SECOND)
  }
  /** The new server has no lease, and only the records that were written before the last `ms`. */
  async function loseData(ms: number) {
    truth.losses.push(now())
    await fleet.restore(now() - ms)
  }
  function outage(ms: number, state = 'down') {
    span(truth.outages, ms)
    fleet.store = state
    clock.timer(ms, () => {
      if (truth.outages.every(({ to, isPartial }) => isPartial || to <= now() + 1)) fleet.store = 'up'
    })
  }
  /** Unlike a failover, this is followed by a restart grace period. */
  function restoreSnapshot(ageMs: number) {
    outage(TTL_MS + SECOND, 'grace')
    return loseData(ageMs)
  }
  const duration = () => pick([10 * SECOND, MINUTE, 4 * MINUTE]) * (0.5 + random.next())
  function deploy(calendar) {
    const [old, gapMs] = [alive().filter(({ isCanary }) => !isCanary), pick([0, 30 * SECOND, 90 * SECOND, 12 * MINUTE])]
    if (old.length === 0) return
    for (const life of old) stop(life, true)
    clock.timer(gapMs, () => {
      truth.intended.push({ from: now(), calendar })
      for (const life of alive()) if (!life.isCanary) void restart(life, 0, true)
      for (const _ of old) boot()
    })
  }
  const operator = truth.isOperated && fleet.replica({ label: 'operator' }).leases
  /** `from` and `to` enclose the pause, and it is certain from `hasReturned` to `endsFrom`. */
  async function pause(isTimed: boolean, afterResume = nothing, givenMs = undefined) {
    if (overlaps(truth.pauses, now(), now())) return
    const forMs = givenMs ?? pick([1, 12, 35]) * MINUTE
    const entry = { from: now(), to: NEVER, endsFrom: now() + forMs, hasReturned: undefined }
    truth.pauses.push(entry)
    await operator.pauseJob('job', isTimed ? { forMs } : {}).then(() => (entry.hasReturned = now()), nothing)
    const resumed = () => {
      entry.to = now() + 10 * SECOND
      entry.isResumed = true
      afterResume()
    }
    if (isTimed) entry.to = now() + forMs
    else clock.timer(forMs, () => operator.resumeJob('job').then(resumed, nothing))
  }
  const inject = {
    pause: () => pause(false),
    'pause for a time': () => pause(true),
    'lose a resume': () => pause(false, () => clock.timer(MINUTE, () => void restoreSnapshot(1.5 * MINUTE))),
    async backfill() {
      for (let count = 0; count < 3; count++) await inject.trigger()
    },
    /** Each is for another planned time, from before this history. */
    rerun() {
      const { periodMs, offsetMs } = intended()
      const periods = Math.floor(truth.from / periodMs) - 2 - truth.triggers.length
      const plannedAt = periods * periodMs + offsetMs
      return truth.triggers.some((each) => each.plannedAt === plannedAt) || inject.trigger(plannedAt, true)
    },
    /** The replicas poll every 5 s, so some of these come too late. The stop also ends a planned time's run. */
    async withdraw() {
      const delayMs = Math.round(pick([1, 6, 12, 40]) * SECOND * random.next())
      // The key becomes free before the replicas have polled again.
      if (random.next() < 0.5) await inject.hold(delayMs + 2 * SECOND)
      await inject.trigger()
      await new Promise<void>((resolve) => clock.timer(delayMs, resolve))
      const result = await operator.stopJob('job', { cancelTriggers: true }).catch(nothing)
      noteStop(result)
      for (const entry of truth.triggers) {
        const named = result?.triggers?.find(({ plannedAt }) => +plannedAt === entry.plannedAt)
        if (named?.withdrawn && !named.mayStillRun) entry.withdrawnAt ??= now()
        entry.mayBeWithdrawn ||= named?.withdrawn || !result
      }
      const run = truth.runs.findLast(({ plannedAt }) => !result || plannedAt === Number(result.run?.slot))
      if (run) truth.stops.push({ plannedAt: run.plannedAt, at: result?.outcome === 'asked' ? now() : NEVER, run })
    },
    'run now': () => inject.trigger(Math.floor(now())),
    async trigger(plannedAt = truth.from + 1 + truth.triggers.length, isRerun = false) {
      const entry = { from: now(), plannedAt, isRerun, hasReturned: false }
      truth.triggers.push(entry)
      await operator
        .triggerJob('job', { plannedAt: new Date(entry.plannedAt) })
        .then(({ expiresAt }) => Object.assign(entry, { hasReturned: true, expiresAt: +expiresAt }), nothing)
    },
    outage: () => outage(duration()),
    'long outage': () => fleet.store === 'up' && outage(24 * MINUTE),
    snapshot: () => restoreSnapshot(pick([1, 5, 25]) * MINUTE),
    'receiver down': () => (receiverDownMs = 20 * SECOND),
    'receiver gone': () => (receiverDownMs = NEVER),
    'history outage': () => span(truth.outages, duration(), { isPartial: true }),
    'kill at a request': () => (killAtRequest = 1 + random.below(3)),
    restart: () => alive().length > 0 && restart(pick(alive()), duration()),
    'all down'() {
      const ms = pick([MINUTE, 25 * MINUTE, 2 * HOUR])
      for (const life of alive()) void restart(life, ms)
    },
    async hold(ms = Math.round(pick([MINUTE, 12 * MINUTE]) * (1 + random.next()))) {
      const claim = plainClaim(`operator-${now()}`, {
        key: { namespace: 'default', name: 'job' },
        ttlMs: ms,
        label: 'operator',
      })
      if ((await fleet.server.connect().acquire(claim, CALL)).kind === 'granted') span(truth.holds, ms)
    },
    flush: () => loseData(NEVER),
    failover: () => loseData(pick([MINUTE, 25 * MINUTE])),
    deploy: () => deploy(intended()),
    'new schedule': () => deploy(pick(calendars)),
    canary() {
      const life = boot(pick([...calendars, DAILY, DAILY]), true)
      clock.timer(pick([1, 10, 10, 90]) * MINUTE, () => stop(life))
    },
    'clock step'() {
      const life = pick(alive())
      life?.replica.clock.stepWall(-2 * life.skewMs)
      if (life) life.skewMs *= -1
    },
    'clock ahead'() {
      const [life, ms] = [pick(alive()), pick([2, 15]) * MINUTE]
      if (!life) return
      span(truth.wrongClocks, ms)
      life.replica.clock.stepWall(5 * HOUR)
      clock.timer(ms, () => life.replica.clock.stepWall(-5 * HOUR))
    },
  }
  /** Some presses are repeated later, as from a page that has stayed open. */
  function pressOffered(job) {
    const offered = mayOfferRerun(job) ? undoneTimes(job) : []
    for (const { slot, run } of offered)
      truth.offers.push({ plannedAt: +slot, at: now(), isShared: +slot !== +run.slot })
    if (offered.length === 0 || random.next() < 0.4) return
    const { slot } = pick([offered[0], pick(offered)])
    const press = async () => {
      const entry = { plannedAt: +slot, at: now(), obstacle: undefined }
      truth.presses.push(entry)
      entry.obstacle = await operator[OPERATOR_API].rerun('job', slot, 'operator', missedTimes).catch(nothing)
    }
    for (const delayMs of [0, ...some([SECOND, 10 * SECOND, 2 * MINUTE, 40 * MINUTE], 2)])
      clock.timer(delayMs * random.next(), () => void press())
  }
  // Most faults begin just before a planned time.
  for (const fault of [...faults, ...some(faults, faults.length), ...operations, ...operations]) {
    const lead = pick([20 * SECOND, 20 * SECOND, 5 * MINUTE]) * random.next()
    clock.timer((7 + 10 * random.below(6)) * MINUTE - lead, () => void inject[fault]())
  }

  for (let count = 1 + random.below(2); count > 0; count--) boot()
  while (now() < truth.from + (presses ? 2 : 1) * LENGTH_MS) {
    await env.advance(Math.round((0.2 + 2 * random.next()) * MINUTE))
    scrape()
    if (fleet.store !== 'up') continue
    const job = await fleet.history('job', { details: true })
    // This is `jobs --check --expect job`. Releases without `problem` went by the state.
    const fails = !job || !!job.problem || job.state === 'failed' || job.state === 'overdue'
    truth.checks.push({ at: now(), job, fails, reason: job && fails ? explain(job, now()) : undefined })
    if (presses && job) pressOffered(job)
  }
  return { ...truth, to: now() }
}
