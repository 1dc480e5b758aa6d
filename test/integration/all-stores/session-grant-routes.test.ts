/** Each rule about tokens holds on each route by which a store of session locks grants a key. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import type { Claim, HeldRef, Key, Store } from '../../../src/store.js'
import * as mysqlKeys from '../../../src/stores/mysql/keys.js'
import * as postgresKeys from '../../../src/stores/postgres/keys.js'
import { PROMOTION_US } from '../../../src/stores/sql-table/promotions.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { PostgresFixture } from '../../support/postgres/fixture.js'
import { promotedPostgres } from '../../support/servers/postgres.js'
import { awaitGrant, enqueue } from '../../support/sql-session/handovers.js'
import { call, claimOf, hold } from '../../support/sql-session/scenarios.js'

const [postgres, mysql] = await Promise.all([promotedPostgres(), mysqlFixture()])
after(() => postgres.end())

const DATABASES = {
  PostgreSQL: {
    fixture: new PostgresFixture(postgres),
    table: 'holdfast.fences',
    rowOf: (key: Key) => Number((BigInt(postgresKeys.lockOf(key).id) >> 1n) & 63n),
    /** The number of the timeline advances the clock. */
    clockOffset: 2n * PROMOTION_US,
  },
  MySQL: {
    fixture: mysql,
    table: 'holdfast_lease_fences',
    rowOf: (key: Key) => mysqlKeys.bucketOf(mysqlKeys.lockOf(key).id),
    clockOffset: 0n,
  },
}

/** Far ahead of the clock, which would otherwise hide a token that repeats. */
const AHEAD = 2n ** 56n
const STEP = 2n ** 32n

const holdAll = (store: Store, claims: Claim[]): Promise<HeldRef[]> =>
  Promise.all(claims.map(async (claim) => ({ ...claim, fence: await awaitGrant(store, claim), fenceFloor: 0n })))
const releaseAll = (store: Store, leases: HeldRef[], hasSuccessor = false) =>
  Promise.all(leases.map((held) => store.release(held, { ...call, hasSuccessor })))
const enqueueAll = (store: Store, claims: Claim[]) =>
  Promise.all(claims.map(({ key, fenceFloor }) => enqueue(store, key.name, { fenceFloor })))

/** Ends the `former` leases of `store`, and returns the leases of the `claims`, which it has released again. */
type Route = (store: Store, former: HeldRef[], claims: Claim[], other: Store) => Promise<HeldRef[]>

const released = (store: Store, leases: HeldRef[]) => releaseAll(store, leases).then(() => leases)

const ROUTES: Record<string, Route> = {
  async 'one request at a time'(store, former, claims) {
    await releaseAll(store, former)
    const leases: HeldRef[] = []
    for (const claim of claims) leases.push(...(await holdAll(store, [claim])))
    return released(store, leases)
  },
  async 'a batch'(store, former, claims) {
    await releaseAll(store, former)
    return released(store, await holdAll(store, claims))
  },
  async 'a wait for another store'(store, former, claims, other) {
    const queued = await enqueueAll(other, claims)
    await releaseAll(store, former)
    return released(other, await holdAll(other, queued))
  },
  async 'a handover'(store, former, claims) {
    const queued = await enqueueAll(store, claims)
    const [, leases] = await Promise.all([releaseAll(store, former, true), holdAll(store, queued)])
    return released(store, leases)
  },
}

interface Scene {
  readonly store: Store
  /** Leases of `store` whose keys share one row of the fence table. Their tokens come from the clock. */
  readonly former: HeldRef[]
  readonly clockOffset: bigint
  setRow(fence: bigint): Promise<unknown>
}

/** A rule prepares the grants. It returns the lowest token of each key, and the floors of the requests if any. */
type Rule = (scene: Scene) => Promise<{ lowest: bigint[]; floors?: bigint[] }>

const RULES: Record<string, Rule> = {
  async 'each token exceeds a row that is ahead of the clock'({ former, setRow }) {
    await setRow(AHEAD)
    return { lowest: former.map(() => AHEAD + 1n) }
  },
  async 'each token reaches the floor of its own request'({ former }) {
    const floors = former.map((_, i) => AHEAD + BigInt(i) * STEP)
    return { lowest: floors, floors }
  },
  async 'each token exceeds the floor of an earlier renewal, although a later one has a lower floor'({
    store,
    former,
  }) {
    const floors = former.map((_, i) => AHEAD + BigInt(i) * STEP)
    await Promise.all(former.map((held, i) => store.renew({ ...held, fenceFloor: floors[i] }, call)))
    await store.renew({ ...former[0], fenceFloor: AHEAD - STEP }, call)
    return { lowest: floors.map((floor) => floor + 1n) }
  },
  async 'each token reaches the clock after its row has been set back'({ store, former, setRow, clockOffset }) {
    // On MySQL, a session that has met a row ahead of the clock uses other statements for its next batch.
    await setRow(AHEAD)
    const claims = former.map(({ key }) => ({ ...claimOf(`${key.name} ahead`), fenceFloor: AHEAD }))
    await releaseAll(store, await holdAll(store, claims))
    await setRow(0n)
    return { lowest: former.map(() => BigInt(Date.now()) * 1_000n + clockOffset) }
  },
}

function namesInOneRow(prefix: string, rowOf: (key: Key) => number): string[] {
  const names: string[] = []
  for (let n = 0; names.length < 4; n++) if (rowOf(claimOf(`${prefix} ${n}`).key) === 0) names.push(`${prefix} ${n}`)
  return names
}

for (const [database, { fixture, table, rowOf, clockOffset }] of Object.entries(DATABASES))
  for (const [ruleName, rule] of Object.entries(RULES))
    describe(`${database}: ${ruleName}`, () => {
      for (const [routeName, route] of Object.entries(ROUTES))
        test(routeName, async (t) => {
          const setRow = (fence: bigint) => fixture.server.sql(`update ${table} set fence = ${fence} where bucket = 0`)
          const [store, other] = [fixture.store(t), fixture.store(t)]
          t.after(() => fixture.server.sql(`update ${table} set fence = 0 where bucket >= 0`))
          const names = namesInOneRow(`${ruleName}: ${routeName}`, rowOf)
          const former = await Promise.all(names.map((name) => hold(store, name)))
          const { lowest, floors } = await rule({ store, former, clockOffset, setRow })
          const claims = names.map((name, i) => ({ ...claimOf(name), fenceFloor: floors?.[i] ?? 0n }))
          const leases = await route(store, former, claims, other)
          for (const [i, { fence }] of leases.entries()) assert.ok(fence >= lowest[i], `${fence} is below ${lowest[i]}`)

          const highest = leases.reduce((a, b) => (b.fence > a.fence ? b : a))
          assert.ok((await hold(store, highest.key.name)).fence > highest.fence, 'a later token is not higher')
        })
    })
