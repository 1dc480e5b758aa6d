/**
 * Runs the core on the compare-and-swap engine, against three servers whose clocks differ and report whole seconds.
 * Reads can be stale, and writes can be lost, late or repeated. Clients pause, crash, and lose the network.
 */

import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { withoutStacks } from '../../../lab/simulation/without-stacks.js'
import { createLeases, sleep } from '../../../src/index.js'
import { type CasBackend, casStore, keyHash } from '../../../src/stores/cas.js'

const [TTL_MS, SKEW_MS, RESOLUTION_MS, FAULTS_MS, CLIENTS] = [2_000, 1_000, 1_000, 30_000, 4]

export interface Defects {
  /** What the store is told, in place of the truth. */
  readonly maxClockSkewMs?: number
  readonly clockResolutionMs?: number
  readonly isUnconditional?: boolean
}

export async function simulateCas(seed: number, defects: Defects = {}) {
  const { maxClockSkewMs = SKEW_MS, clockResolutionMs = RESOLUTION_MS, isUnconditional = false } = defects
  const env = virtualEnvironment(seed)
  const random = env.random.fork('faults')
  const phaseMs = random.below(RESOLUTION_MS)
  const maxHopMs = random.pick([2, 30, 60])
  const versions = new Map<string, { version: string; value: string }[]>()
  const problems = new Set<string>()
  const active = new Set<{ held: boolean }>()
  const ranSlots = new Set<number>()
  let [lastFence, grants] = [0n, 0]
  const isFaulty = () => env.clock.now() < FAULTS_MS
  const fault = (probability: number) => isFaulty() && random.chance(probability)

  function serverTime(): number {
    const time = env.clock.wall() + phaseMs + random.pick([0, SKEW_MS / 2, SKEW_MS])
    return time - (time % RESOLUTION_MS)
  }

  function connect(machine, link): CasBackend<string> {
    const reportsWrites = random.chance(0.7)
    const hop = () => sleep(env.clock, random.next() * (fault(0.02) ? 5_000 : maxHopMs))
    const reply = <T>(value: T) =>
      hop().then(() => new Promise<T>((resolve) => link.isCut || machine.clock.arrive(() => resolve(value))))
    return {
      name: 'cas',
      location: 'cas://simulated',
      clockResolutionMs,
      async read(key) {
        await hop()
        const nowMs = serverTime()
        const entry = versions.get(keyHash(key))?.at(fault(0.05) ? -2 - random.below(3) : -1)
        return reply({ nowMs, entry })
      },
      async write(key, version, { id, value }, _signal, report) {
        const deliver = async () => {
          await hop()
          const all = versions.get(keyHash(key)) ?? []
          if (!isUnconditional && all.at(-1)?.version !== version) return false
          versions.set(keyHash(key), [...all.slice(-4), { version: id, value }])
          return true
        }
        if (fault(0.2)) void deliver()
        if (fault(0.05)) throw new Error('connection reset')
        const isWritten = await deliver()
        if (isWritten && reportsWrites) report?.written(id, serverTime())
        return reply(isWritten)
      },
    }
  }

  function open(name: string) {
    const machine = env.machine(name, { wallMs: 1e12 + random.below(1e8), rate: 0.999 + random.next() * 0.002 })
    const link = { isCut: false }
    // A store that notices skew makes up for a missing margin. It cannot notice while its wall clock keeps going back.
    let wallMs = 0
    const wall = () => (wallMs -= 1e6)
    const clock = { now: () => machine.clock.now(), wall, timer: machine.clock.timer.bind(machine.clock) }
    const lacksMargin = maxClockSkewMs < SKEW_MS || clockResolutionMs < RESOLUTION_MS
    const environment = lacksMargin ? { clock, host: machine.host, random: machine.random } : machine
    const store = casStore(connect(machine, link), { maxClockSkewMs, environment })
    return { machine, link, leases: createLeases(store, { ttlMs: TTL_MS, environment: machine, onWarning() {} }) }
  }

  function onGrant(lease): void {
    if (!lease.held) return
    if ([...active].some((other) => other.held)) problems.add('two holders')
    if (lease.fence <= lastFence) problems.add('a token did not rise')
    lastFence = lease.fence
    grants++
    active.add(lease)
  }

  async function client(name: string): Promise<void> {
    const { machine, link, leases } = open(name)
    const pause = (ms: number) => sleep(machine.clock, random.next() * ms)
    const work = async (lease) => {
      onGrant(lease)
      await pause(random.pick([20, 1_500]))
      if (fault(0.1)) machine.clock.pause(random.next() * 2 * TTL_MS)
      link.isCut = fault(0.4)
      while (link.isCut && lease.held) await pause(200)
      link.isCut = false
      active.delete(lease)
    }
    const onError = (error) => void (/^ERR_LEASE/.test(error?.code) || problems.add(`unexpected ${error}`))
    while (isFaulty()) {
      const slot = Math.floor(env.clock.now() / 3_000)
      const record = () => void (ranSlots.has(slot) ? problems.add('a slot ran twice') : ranSlots.add(slot))
      if (random.chance(0.2)) await leases.once('job', { slot: String(slot) }, record).catch(onError)
      else await leases.run('k', { waitMs: random.pick([0, 5_000]) }, work).catch(onError)
      await pause(100)
    }
    await leases.close()
  }

  try {
    await env.runUntil(Promise.all(Array.from({ length: CLIENTS }, (_, n) => client(`client ${n}`))), 2 * FAULTS_MS)
    // An abandoned lease lasts for its TTL and the margin, and the clocks can be wrong by another margin.
    await env.advance(TTL_MS + 2 * (SKEW_MS + RESOLUTION_MS))
    const { leases } = open('late')
    if (!(await env.runUntil(leases.tryRun('k', onGrant))).ran) problems.add('the key stayed locked')
  } catch (error) {
    problems.add(String(error))
  }
  return { problems: [...problems], grants, slots: ranSlots.size }
}

/** Runs seeds 1 to `count`, and stops at the first that has a problem. */
export const casCampaign = ({ count, defects }: { count: number; defects?: Defects }) =>
  withoutStacks(async () => {
    const total = { grants: 0, slots: 0, problem: null as string | null }
    for (let seed = 1; seed <= count && !total.problem; seed++) {
      const { problems, grants, slots } = await simulateCas(seed, defects)
      total.grants += grants
      total.slots += slots
      if (problems.length > 0) total.problem = `seed ${seed}: ${problems.join('; ')}`
    }
    return total
  })
