/** A client that stays connected to a primary which cannot commit must say so, and find the promoted standby. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import type { TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Store } from '../../../src/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { routingProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { until } from '../waiting/until.js'
import { call, claimOf, hold, nextFence, type Standby } from './table-failover.js'

export interface CutOff extends Standby {
  readonly port: number
  /** The server that new connections reach after the promotion. */
  readonly promotedPort: number
  /** Returns another key that has the same token counter. */
  neighbourOf?(key: string): string
  open(port: number, role: 'holder' | 'observer'): Store
}

/** What makes the key look taken on the old primary. */
export type Obstacle = 'a stuck grant' | 'a locked counter' | 'a stuck renewal' | 'a stale row'

export async function assertLeaves(t: TestContext, primary: CutOff, obstacle: Obstacle, how: 'tries' | 'waits') {
  let port = primary.port
  const proxy = await routingProxy(systemEnvironment().clock, (link) => link.route({ host: '127.0.0.1', port }), 60)
  const key = randomUUID()
  const holder = primary.open(primary.port, 'holder')
  const leases = createLeases(primary.open(proxy.port, 'observer'), {
    ttlMs: 3_000,
    callTimeoutMs: 1_500,
    onWarning() {},
  })
  t.after(async () => {
    await primary.setAbsent(false)
    await Promise.allSettled([leases.close(), holder.close()])
    await proxy.close()
  })
  await nextFence(holder)
  // A real standby has the tables.
  const promoted = primary.open(primary.promotedPort, 'holder')
  await nextFence(promoted)
  await promoted.close()
  const claim = claimOf(obstacle === 'a locked counter' ? primary.neighbourOf?.(key) : key)
  const held = obstacle === 'a stuck renewal' || obstacle === 'a stale row' ? await hold(holder, claim) : null
  await primary.setAbsent(true)
  await until('the observer has connected', () =>
    leases.inspect('other').then(
      () => true,
      () => false,
    ),
  )
  if (obstacle !== 'a stale row') {
    const stuck = held ? holder.renew(held, call) : holder.acquire(claim, call)
    stuck.catch(() => {})
    await until('the commit waits', async () => (await primary.countWaiting()) > 0)
  }

  const attempt = () => leases.tryRun(key, () => {}).then(({ ran }) => `ran: ${ran}`, String)
  if (how === 'tries') {
    const CAUSE = /synchronous (standby|replica)/
    await until('the cause is named', async () => CAUSE.test(await attempt()), 20_000)
    for (let i = 0; i < 3; i++) assert.doesNotMatch(await attempt(), /^ran/)
    assert.ok((await primary.countWaiting()) <= 4)
    port = primary.promotedPort
    await until('it gets the key', async () => (await attempt()) === 'ran: true', 20_000)
  } else {
    const waiting = leases.run(key, { waitMs: 25_000 }, () => 'ran').catch(String)
    // A MySQL waiter opens another connection, which must reach the old primary too.
    await sleep(2_000)
    port = primary.promotedPort
    assert.equal(await waiting, 'ran')
  }
}
