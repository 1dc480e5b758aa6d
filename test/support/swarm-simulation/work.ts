/** The application's work under a lease, and the checks that can be made only while it runs. */
import type { ActiveLease } from '../../../src/core/active-lease.js'
import { coreOf } from '../../../src/core/lease.js'
import type { Election, Lease, LeaseGroup, PermitGroup } from '../../../src/index.js'
import { CompositeLease } from '../../../src/patterns/composite-lease.js'
import { type Call, type Hold, ms, WorkError } from './records.js'
import type { World } from './world.js'

export type Handle = Lease | LeaseGroup | PermitGroup

const leasesOf = ({ action }: Call, handle: Handle): readonly Lease[] =>
  'permits' in handle ? handle.permits : 'get' in handle ? action.keys.map((key) => handle.get(key)) : [handle]

/** Records the leases of a handle. It follows their internal state, because reading `held` would run listeners. */
export function beginHolds(world: World, call: Call, handle: Handle, details: Partial<Hold> = {}): Hold[] {
  const { clock } = call.client.environment
  const holds = leasesOf(call, handle).map((lease) => {
    const core = coreOf(lease)
    const parts = core instanceof CompositeLease ? core.parts : [core as ActiveLease]
    const deadline = () => world.now + (Math.min(...parts.map((part) => part.validUntil)) - clock.now()) / clock.rate
    let endedAt: number | undefined
    const { key, fence, readFence } = lease
    const until = () => Math.min(endedAt ?? deadline(), hold.doneAt ?? Number.POSITIVE_INFINITY)
    const owners = parts.map(({ owner }) => owner)
    const hold: Hold = { call, key, fence, readFence, owners, from: world.now, until, ...details }
    const onEnd = ({ lost }: ActiveLease) => {
      if (endedAt !== undefined) return
      endedAt = Math.min(world.now, deadline())
      if (lost && hold.doneAt === undefined) hold.loss = { reason: lost.reason, at: world.now }
    }
    for (const part of parts) part.addEndListener(onEnd)
    checkGrant(world, hold, lease)
    return hold
  })
  const onAbort = () => {
    for (const hold of holds) hold.signalledAt = world.now
  }
  if (handle.signal.aborted) onAbort()
  else handle.signal.addEventListener('abort', onAbort)
  call.holds.push(...holds)
  world.holds.push(...holds)
  world.trace?.(call.action.name, 'holds', holds.map(({ key, fence }) => `${key} ${fence}`).join(', '))
  return holds
}

function checkGrant({ tally }: World, { call, fence, readFence, owners }: Hold, lease: Lease): void {
  const { options, action, client } = call
  const expect = (option: string, isKept: boolean, actual: unknown) => {
    const isSet = option in action.options || option in client.plan.options
    if (isSet || !isKept) tally.expect(option, call, isKept, () => `${option} is ${options[option]}, but got ${actual}`)
  }
  const claim = client.grants.get(owners[0])?.claim
  const { ttlMs, driftRatio, marginMs } = options
  const { remainingMs } = lease
  expect('ttlMs', lease.ttlMs === ttlMs, lease.ttlMs)
  expect('driftRatio', remainingMs <= ttlMs * (1 - driftRatio), `a validity of ${ms(remainingMs)}`)
  expect('marginMs', remainingMs <= ttlMs * (1 - driftRatio) - marginMs + 1e-6, `a validity of ${ms(remainingMs)}`)
  expect('fenceScope', lease.scope === options.fenceScope, lease.scope)
  expect('namespace', claim?.key.namespace === options.namespace, claim?.key.namespace)
  expect('label', claim?.label === options.label, claim?.label)
  const life = options.lockDelayMs || options.minHoldMs ? 'outlives-process' : (options.life ?? { pids: [process.pid] })
  expect('life', JSON.stringify(claim?.life) === JSON.stringify(life), JSON.stringify(claim?.life))
  if (action.pattern === 'read') {
    const { fencedReads = false } = action.lock ?? {}
    tally.expect('fencedReads', call, fence === 0n && readFence > 0n === fencedReads, () => `readFence is ${readFence}`)
  } else if (action.pattern !== 'adopt') expect('fenceFloor', fence > 0n && fence >= options.fenceFloor, fence)
}

/** Works for the planned time, or until the signal aborts. */
export async function work(world: World, call: Call, handle: Handle, details: Partial<Hold> = {}, election?: Election) {
  const { client, action } = call
  const holds = beginHolds(world, call, handle, details)
  const finish = () => {
    const { held } = handle
    const isValid = holds.every((hold) => hold.doneAt === undefined && hold.until() > world.now - 1e-6)
    world.tally.expect('exclusion', call, !held || isValid, () => `held is true at ${ms(world.now)}, after its end`)
    for (const hold of holds) hold.doneAt ??= world.now
  }
  const elapsed = new Promise<void>((resolve) => {
    const timer = client.after(action.work.ms, resolve)
    if (action.work.ignoresSignal) return
    const stop = () => resolve(timer.cancel())
    if (handle.signal.aborted) stop()
    else handle.signal.addEventListener('abort', stop)
  })
  await takeStep(world, call, handle, finish, election).catch((error) => world.checkError(call, error))
  await elapsed
  if (holds[0].doneAt === undefined) finish()
  for (const hold of holds) hold.endedAt = world.now
  world.trace?.(action.name, 'work ends')
  if (action.work.throws) throw new WorkError()
  for (const hold of holds) hold.hasReturned = true
}

async function takeStep(world: World, call: Call, handle: Handle, finish: () => void, election?: Election) {
  const { client, action, options } = call
  const [lease] = leasesOf(call, handle)
  switch (action.work.step) {
    case 'renew':
      return lease.renew()
    case 'setLife':
      return lease.setLife('outlives-process')
    case 'resign':
      return void election?.resign()
    case 'release':
      // With a retry, the release takes effect only when the work has ended.
      if (options.retry || options.retries) return
      finish()
      return release(world, call, handle)
    case 'inspect': {
      if (action.pattern === 'read') return
      const holding = await client.leases.inspect(lease.key)
      if (!world.isCalm || world.revokes(call) || !lease.held) return
      const isOwn = holding?.label === options.label && (holding.fenceIsEstimate || holding.fence === lease.fence)
      const isListed = client.leases.heldKeys().includes(action.pattern === 'permits' ? action.keys[0] : lease.key)
      return world.tally.expect(
        'inspection',
        call,
        isOwn && isListed,
        () => `inspect() gave ${JSON.stringify(holding)}`,
      )
    }
    case 'nest':
      return nest(world, call, lease)
  }
}

/** Asks for the work's own key again. */
async function nest(world: World, call: Call, lease: Lease): Promise<void> {
  const { client, action, options } = call
  if (!/^(run|tryRun|runAll|once|elect|distribute)$/.test(action.method) || !lease.held) return
  const isRefused = !options.reentrant && /^(once|elect|distribute)$/.test(action.method)
  const nested = await client.leases
    .tryRun(lease.key, ({ owner }) => owner === lease.owner)
    .catch((error) => {
      if (error.code !== 'ERR_LEASE_OWN_KEY' || !isRefused) throw error
    })
  if (isRefused && lease.held) world.tally.expect('reentrant', call, !nested, () => 'its own key was not refused')
  const hasJoined = Boolean(nested?.ran && nested.value)
  const describe = () => `a nested call ${hasJoined ? 'joined' : 'did not join'} the lease`
  world.tally.expect('reentrant', call, hasJoined === Boolean(options.reentrant), describe)
}

export async function release(world: World, call: Call, handle: Handle): Promise<void> {
  const startedAt = world.now
  await handle.release()
  if (call.client.mayStall) return
  const tookMs = world.now - startedAt
  // A compare-and-swap store sends 64 requests at once, so some of a writer's releases can wait for others to end.
  const steps = call.action.pattern !== 'write' ? 1 : world.plan.store === 'cas' && !world.isCalm ? 3 : 2
  const limitMs = 2 * steps * call.options.callTimeoutMs
  const describe = () => `release() took ${ms(tookMs)}, with a call timeout of ${call.options.callTimeoutMs}`
  world.tally.expect('callTimeoutMs', call, tookMs <= limitMs * 1.01 + 5, describe)
}
