/** Checks that every store with its own connections must pass. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Environment, type Store, systemEnvironment } from '../../../src/index.js'
import type { TcpProxy } from '../../../src/verification/faults/index.js'

export type OpenStore = (environment: Environment) => Store | Promise<Store>

/** An environment whose clocks can leap as they do for a frozen process. Pending timers are not affected. */
function freezableEnvironment() {
  const system = systemEnvironment()
  let frozenMs = 0
  const clock = {
    now: () => system.clock.now() + frozenMs,
    wall: () => system.clock.wall(),
    timer: system.clock.timer.bind(system.clock),
  }
  return { environment: { ...system, clock }, freeze: (ms: number) => (frozenMs += ms) }
}

/** With the default call timeout, the first call after a freeze succeeds, whatever became of the connections. */
export async function checkThaw(t: TestContext, proxies: readonly TcpProxy[], open: OpenStore): Promise<void> {
  const { environment, freeze } = freezableEnvironment()
  const leases = createLeases(await open(environment), { environment, waitForStore: true })
  t.after(() => leases.close())
  await leases.run('thaw', { waitMs: 20_000 }, () => {})
  for (const fault of ['halfOpen', 'cut', 'heal'] as const) {
    await sleep(100)
    freeze(12_000)
    for (const proxy of proxies) proxy[fault]()
    assert.equal((await leases.tryRun('thaw', () => {})).ran, true, fault)
  }
}

/** An acquire request that is still waiting for a connection when its call times out is never sent. */
export async function checkUnsentAcquire(t: TestContext, proxy: TcpProxy, open: OpenStore): Promise<void> {
  const store = await open(systemEnvironment())
  // Otherwise the core would hold the request back itself, until the server has answered a probe.
  Object.defineProperty(store, 'tuning', { value: { ...store.tuning, connectTimeout: undefined } })
  const acquire = t.mock.method(store, 'acquire')
  const leases = createLeases(store, { callTimeoutMs: 200 })
  t.after(() => leases.close())
  proxy.hang()
  await assert.rejects(leases.tryAcquire('unsent'), { code: 'ERR_LEASE_UNAVAILABLE' })
  proxy.heal()
  assert.ok(acquire.mock.callCount() > 0)
  for (const { result } of acquire.mock.calls)
    await assert.rejects(Promise.resolve(result), { effect: 'none', message: /before it was sent/ })
}

/** Under steady load at a 60 ms round trip, every call on a free key runs. */
export async function checkDistantLoad(t: TestContext, proxy: TcpProxy, open: OpenStore): Promise<void> {
  proxy.delay(30)
  const leases = createLeases(await open(systemEnvironment()), { callTimeoutMs: 5_000 })
  t.after(() => leases.close())
  await leases.run('distant', () => {})
  const calls = []
  for (let i = 0; i < 50; i++, await sleep(20)) calls.push(leases.tryRun(`distant ${i}`, () => {}))
  assert.equal((await Promise.all(calls)).filter(({ ran }) => ran).length, calls.length)
}

/** Makes a store try its servers in the order in which they are listed. */
export const inListedOrder = (environment: Environment): Environment => ({
  ...environment,
  random: { ...environment.random, next: () => 0 },
})

/** With the default call timeout, the first call of a new process succeeds although its first address is dead. */
export async function checkSilentAddress(first: TcpProxy, open: OpenStore): Promise<void> {
  for (const fault of ['refuse', 'hole'] as const) {
    first[fault]()
    const { connections } = first.counts
    await using leases = createLeases(await open(inListedOrder(systemEnvironment())))
    assert.equal((await leases.tryRun('minority', () => {})).ran, true, fault)
    assert.ok(first.counts.connections > connections, 'the dead address was not tried')
  }
}

export async function checkSimultaneousCallers(t: TestContext, open: OpenStore): Promise<void> {
  const stores = await Promise.all([1, 2, 3].map(() => open(systemEnvironment())))
  const callers = stores.map((store) => createLeases(store, { callTimeoutMs: 5_000 }))
  t.after(() => Promise.all(callers.map((leases) => leases.close())))
  for (let round = 0; round < 10; round++) {
    const results = await Promise.all([...callers, ...callers].map((leases) => leases.tryAcquire(`race ${round % 5}`)))
    const granted = results.filter((lease) => lease !== null)
    assert.equal(granted.length, 1)
    await granted[0]?.release()
  }
}
