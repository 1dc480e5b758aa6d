/** Makes the call that an action describes, through the public API, and records how it ended. */

import type { Lease } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { DAY_MS } from './choices.js'
import type { Action, Options } from './plan.js'
import { CANCELLED, type Call, ms, WorkError } from './records.js'
import { beginHolds, type Handle, release, work } from './work.js'
import type { World } from './world.js'

interface Context {
  readonly world: World
  readonly call: Call
  /** What the method receives. */
  readonly options: Options
  readonly token?: string
}

export function start(world: World, action: Action, source?: Call, token?: string): void {
  world.run(world.clients[action.client], action.at, () => perform(world, action, source, token))
}

async function perform(world: World, action: Action, source?: Call, token?: string): Promise<void> {
  const client = world.clients[action.client]
  const waitMs = /try|once|adopt|schedule|trigger/.test(action.method) ? 0 : Number.POSITIVE_INFINITY
  const call: Call = {
    action,
    client,
    options: client.resolve({ waitMs, ...(source && { ttlMs: source.options.ttlMs }), ...action.options }),
    startedAt: world.now,
    wallMs: client.environment.clock.wall(),
    holds: [],
    hadReachedStore: client.hasReachedStore,
    isAfterClose: client.closing !== undefined,
    source,
  }
  world.calls.push(call)
  world.trace?.(action.name, `${action.method} begins`)
  const options = { ...action.options }
  if ('signal' in options) options.signal = createSignal(world, call)
  const errors: unknown[] = []
  if (options.onError) options.onError = (error: unknown) => void errors.push(error)
  if (options.onAlert) {
    call.alerts = []
    options.onAlert = (alert) => void call.alerts.push(alert)
  }
  try {
    const performer = PERFORMERS[action.pattern] ?? hold
    call.result = (await performer({ world, call, options: world.pass(action.pattern, options), token })) ?? 'done'
  } catch (error) {
    call.result = 'failed'
    call.error = error
    world.checkError(call, error)
  }
  call.settledAt = world.now
  world.trace?.(action.name, call.result, call.error?.message)
  if (options.onError) checkOnError(world, call, errors)
}

function createSignal(world: World, call: Call): AbortSignal {
  const controller = new AbortController()
  const abort = () => {
    if (call.settledAt !== undefined) return
    call.abortedAt = world.now
    if (call.action.stopAfterMs) call.stoppedAt ??= world.now
    world.trace?.(call.action.name, 'is cancelled')
    controller.abort(CANCELLED)
  }
  const afterMs = call.action.options.signal
  if (afterMs < 0) abort()
  else call.client.after(afterMs, abort)
  return controller.signal
}

/** Every error of work that still had its lease must have been reported. */
function checkOnError({ tally }: World, call: Call, errors: readonly unknown[]): void {
  const expected = call.action.work.throws ? call.holds.filter((each) => each.doneAt && !each.loss).length : 0
  // Work that released its lease may not have thrown yet.
  if (expected === 0 || call.action.work.step === 'release') return
  const actual = errors.filter((error) => error instanceof WorkError).length
  tally.expect('onError', call, actual >= expected, () => `onError received ${actual} of ${expected} errors`)
}

/** `run()`, `acquire()` and all their variants. */
async function hold({ world, call, options }: Context): Promise<Call['result']> {
  const { leases } = call.client
  const { pattern, method, keys, lock, count, adopters } = call.action
  const name = method.split('.').at(-1) as string
  const [target, ...first] = {
    lease: () => [leases, keys[0]],
    group: () => [leases, keys],
    permit: () => [leases.semaphore(keys[0], world.pass(pattern, lock))],
    permits: () => [leases.semaphore(keys[0], world.pass(pattern, lock)), count],
    read: () => [leases.readWrite(keys[0], world.pass(pattern, lock)).read],
    write: () => [leases.readWrite(keys[0], world.pass(pattern, lock)).write],
  }[pattern]()
  if (/run/i.test(name)) {
    const result = await target[name](...first, options, (handle: Handle) => work(world, call, handle))
    return result?.ran === false ? 'held' : 'done'
  }
  const handle = await target[name](...first, options)
  if (!handle) return 'held'
  await (adopters ? handOff(world, call, handle) : workAndRelease(world, call, handle))
  return 'done'
}

const workAndRelease = (world: World, call: Call, handle: Handle) =>
  work(world, call, handle).finally(() => release(world, call, handle))

async function handOff(world: World, call: Call, lease: Lease): Promise<void> {
  const [hold] = beginHolds(world, call, lease)
  try {
    const token = await lease.detach()
    call.detachedAt = world.now
    for (const adopter of call.action.adopters ?? []) start(world, adopter, call, token)
  } finally {
    hold.doneAt = world.now
    await lease.release()
  }
}

/** Calls `stop` at the planned time. */
function stopLater({ world, call }: Context, stop: () => unknown): void {
  call.client.after(call.action.stopAfterMs as number, () => {
    if (call.settledAt !== undefined) return
    call.stoppedAt ??= world.now
    world.trace?.(call.action.name, 'is stopped')
    stop()
  })
}

/** Returns the slot by the documented rule. */
export function slotOf({ options: { slot, everyMs, timeZone }, wallMs }: Call): string | number {
  if (slot !== undefined) return slot instanceof Date ? slot.getTime() : slot
  return Math.floor((wallMs + 100) / everyMs) * everyMs - (timeZone ? DAY_MS : 0)
}

const PERFORMERS: Record<string, (context: Context) => Promise<Call['result']>> = {
  async once({ world, call, options }) {
    const { client, action } = call
    const result = await client.leases
      .once(action.keys[0], options, (lease) => work(world, call, lease, { slot: slotOf(call) }))
      .catch((error) => {
        const isNamed = typeof options.slot === 'string' && options.retry !== false
        if (error?.code !== 'ERR_LEASE_SLOT_FAILED' || !isNamed) throw error
        return { ran: false, reason: 'done' } as const
      })
    return result.ran ? 'done' : result.reason === 'done' ? 'slot used' : result.reason
  },

  async schedule(context) {
    const { world, call, options } = context
    const job = schedule(call.client.leases, call.action.keys[0], options as never, (lease, run) => {
      const { plannedAt, attempt, triggered: isTriggered } = run
      return work(world, call, lease, {
        slot: isTriggered ? `trigger ${+plannedAt}` : +plannedAt,
        attempt,
        isTriggered,
      })
    })
    await new Promise((resolve) => stopLater(context, () => job.stop().then(resolve)))
  },

  async pause({ world, call, options }) {
    const { client, action, startedAt } = call
    const [[key], { forMs }] = [action.keys, action.options]
    await client.leases.pauseJob(key, options)
    call.pause = { returnedAt: world.now, endsAt: forMs && startedAt + forMs }
    call.pause.shown = (await client.leases.history(key))?.pause
    await new Promise((resolve) => client.after(forMs ?? 2 * action.work.ms, resolve))
    if (forMs) return
    call.pause.endsAt = world.now
    await client.leases.resumeJob(key)
  },

  async trigger({ call, options }) {
    call.trigger = await call.client.leases.triggerJob(call.action.keys[0], options)
  },

  async elect(context) {
    const { world, call, options } = context
    const election = call.client.leases.elect(call.action.keys[0], options, (lease) =>
      work(world, call, lease, {}, election).then(() => void lease.release()),
    )
    stopLater(context, () => election.stop())
    await election.stopped
    world.tally.expect('exclusion', call, !election.isLeader, () => 'isLeader is true after the election stopped')
  },

  async distribute(context) {
    const { world, call, options } = context
    const keys = call.action.keys.map((key) => key.replace('spread:', ''))
    const distribution = call.client.leases.distribute('spread', keys, options, (_key, lease) =>
      work(world, call, lease).then(() => void lease.release()),
    )
    await new Promise((resolve) => stopLater(context, () => distribution.stop().then(resolve)))
    const held = distribution.heldKeys()
    world.tally.expect('exclusion', call, held.length === 0, () => `it has ${held} after it stopped`)
  },

  async adopt({ world, call, options, token }) {
    await workAndRelease(world, call, await call.client.leases.adopt(token as string, options))
  },

  async revoke({ world, call, options }) {
    const { leases } = call.client
    const [key] = call.action.keys
    call.client.isRevoking = true
    const { kind } = await leases.revoke(key, options).finally(() => {
      call.client.isRevoking = false
    })
    if (!world.isCalm || !call.options.force || kind === 'absent') return
    const holding = await leases.inspect(key)
    const isFree = kind === 'freed' && holding?.state !== 'revoked'
    world.tally.expect('force', call, isFree, () => `the outcome was ${kind}, and the key is ${holding?.state}`)
  },

  async leaders(context) {
    const { world, call, options } = context
    const [key] = call.action.keys
    const stopped = new AbortController()
    stopLater(context, () => stopped.abort())
    const signal = options.signal ? AbortSignal.any([options.signal, stopped.signal]) : stopped.signal
    const changes: { at: number; label: string | undefined }[] = []
    for await (const leader of call.client.leases.leaders(key, { ...options, signal })) {
      changes.push({ at: world.now, label: leader?.label })
      const grants = world.clients.flatMap((client) => [...client.grants.values()])
      const isReal = !leader || grants.some(({ claim }) => claim.key.name === key && claim.label === leader.label)
      world.tally.expect('inspection', call, isReal, () => `leaders() showed ${leader?.label}, who never asked`)
    }
    if (!world.isCalm || world.revokes(call)) return
    // It must show each term that outlasts the interval.
    const lagMs = (call.options.pollMs ?? (world.plan.store === 'cas' ? 1_000 : 250)) * 1.01 + 6 * world.roundTripMs
    for (const hold of world.holds.filter((each) => each.key === key)) {
      const dueAt = Math.max(hold.from, call.startedAt) + lagMs
      if (hold.call.options.namespace !== call.options.namespace || dueAt >= Math.min(hold.until(), world.now)) continue
      const shown = changes.findLast(({ at }) => at <= dueAt)?.label
      world.tally.expect('pollMs', call, shown === hold.call.options.label, () => `it showed ${shown} at ${ms(dueAt)}`)
    }
  },
}
