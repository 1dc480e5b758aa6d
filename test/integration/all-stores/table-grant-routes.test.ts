/** Each rule about tokens, durations and revocation holds on each route by which a table store grants a key. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, before, describe, test } from 'node:test'
import type { Claim, HeldRef, Key, Store } from '../../../src/store.js'
import { keyHash } from '../../../src/stores/shared/key-hash.js'
import { SKIPPED_TOKENS } from '../../../src/stores/sql-table/promotions.js'
import { deferred } from '../../../src/util/async.js'
import { HISTORY_SUFFIX } from '../../../src/util/reserved-names.js'
import { call, claimOf, hold } from '../../support/checks/table-failover.js'
import { startTableServers, type Tables } from '../../support/checks/table-servers.js'
import { until } from '../../support/waiting/until.js'

interface Scene extends Tables {
  /** The key's previous lease, which `store` holds. */
  readonly former: HeldRef
}

const holdWith = async (store: Store, claim: Claim) => ({ ...(await hold(store, claim)), fenceFloor: 0n })
const expire = ({ setRemaining, former }: Scene) => setRemaining(former.key, -1)
const revoke = ({ rival, former }: Scene, force = false) => rival.revoke(former.key, force)

/** Returns another key that has the same counter on PostgreSQL. */
function neighbourOf(key: Key): string {
  for (let n = 0; ; n++) {
    const name = `${key.name} ${n}`
    if (keyHash({ ...key, name }).slice(0, 2) === keyHash(key).slice(0, 2)) return name
  }
}

/** Frees the key, and requests it in one statement with two others, of which one has been used before. */
async function inBatch(scene: Scene, claim: Claim, free: () => Promise<unknown>): Promise<HeldRef> {
  const { store, rival } = scene
  const used = await hold(store, claimOf(neighbourOf(claim.key)))
  await free()
  await rival.revoke(used.key, true)
  const [, held] = await Promise.all([claimOf(used.key.name), claim, claimOf()].map((each) => holdWith(store, each)))
  return held
}

async function prune(scene: Scene): Promise<void> {
  await expire(scene)
  await scene.rival.prune(1_000)
}

async function handOver({ store, former }: Scene, claim: Claim): Promise<HeldRef> {
  const released = store.release(former, { ...call, hasSuccessor: true })
  const [held] = await Promise.all([holdWith(store, { ...claim, queue: true }), released])
  return held
}

type Route = (scene: Scene, claim: Claim) => Promise<HeldRef>

const afterwards =
  (end: (scene: Scene) => Promise<unknown>): Route =>
  (scene, claim) =>
    end(scene).then(() => holdWith(scene.store, claim))

const ROUTES: Record<string, Route> = {
  'after a release': afterwards(({ store, former }) => store.release(former, call)),
  'after the release of a key that is used again and again': afterwards(async ({ store, former }) => {
    for (let releases = 0; releases < 4; releases++) await store.release({ ...former, owner: 'earlier' }, call)
    await store.release(former, call)
  }),
  'after a forced revocation': afterwards((scene) => revoke(scene, true)),
  'after the expiry of a revoked lease': afterwards((scene) => revoke(scene).then(() => expire(scene))),
  'after the expiry of a kept key': afterwards(async (scene) => {
    await scene.store.release(scene.former, { ...call, keepMs: 60_000 })
    await expire(scene)
  }),
  'after pruning': afterwards(prune),
  "the former owner's request, repeated after its lease has expired": (scene, claim) =>
    afterwards(expire)(scene, { ...claim, owner: scene.former.owner }),
  async 'a repeated request'(scene, claim) {
    const first = await afterwards(expire)(scene, claim)
    const repeated = await holdWith(scene.store, claim)
    assert.equal(repeated.fence, first.fence)
    return repeated
  },
  async 'a request that reads records'(scene, claim) {
    // This creates the record table, without which the store would repeat the request in the usual way.
    await scene.store.readRecord(scene.former, call)
    return afterwards(expire)(scene, { ...claim, readAhead: [] })
  },
  async 'a request that follows a poll'(scene, claim) {
    await expire(scene)
    const hinted = deferred()
    const watch = await scene.store.watch(claim, hinted.resolve, call)
    return hinted.promise.then(() => holdWith(scene.store, { ...claim, queue: true })).finally(() => watch.close())
  },
  'a batch': (scene, claim) => inBatch(scene, claim, () => expire(scene)),
  'a batch after pruning': (scene, claim) => inBatch(scene, claim, () => prune(scene)),
  async "a batch with a lease on a job's records"(scene, claim) {
    await expire(scene)
    const history = { ...claimOf(randomUUID() + HISTORY_SUFFIX), label: HISTORY_SUFFIX }
    const [, held] = await Promise.all([history, claim].map((each) => holdWith(scene.store, each)))
    return held
  },
  'a handover': handOver,
  'a handover of a revoked lease': (scene, claim) => revoke(scene).then(() => handOver(scene, claim)),
}

/** Far ahead of the clock, which would otherwise hide a token that repeats. Keys share counters, so each is higher. */
let latestFloor = 2n ** 56n
const nextFloor = () => (latestFloor += 2n ** 40n)

interface Rule {
  /** Whether the former token comes from the clock. Default: it is far ahead. */
  readonly followsClock?: boolean
  /** `grant` takes the route. */
  check(scene: Scene, grant: (options?: Partial<Claim>) => Promise<HeldRef>): Promise<void>
}

const assertAtLeast = ({ fence }: HeldRef, lowest: bigint) =>
  assert.ok(fence >= lowest, `the token ${fence} is ${lowest - fence} too low`)

const clockToken = ({ clockOffset }: Scene) => BigInt(Date.now()) * 1_000n + clockOffset()

/** A grant of another key records the promotion. */
const recordPromotion = (scene: Scene) => scene.promote().then(() => hold(scene.store))

const skips = (promote: (scene: Scene) => Promise<unknown>): Rule => ({
  async check(scene, grant) {
    await promote(scene)
    assertAtLeast(await grant(), scene.former.fence + SKIPPED_TOKENS)
  },
})

const HOUR_MS = 3_600_000

async function assertLastsAnHour({ rival }: Scene, { key }: HeldRef, when = 'the grant'): Promise<void> {
  const [holding] = await rival.read([key])
  assert.ok(holding.remainingMs > 0.9 * HOUR_MS, `${holding.remainingMs} ms remain after ${when}`)
}

const RULES: Record<string, Rule> = {
  'the token exceeds the former one, whose holder has lost the key': {
    async check({ store, former }, grant) {
      assertAtLeast(await grant(), former.fence + 1n)
      assert.deepEqual(await store.renew(former, call), { kind: 'lost', reason: 'taken' })
    },
  },
  "the token reaches the request's floor, also after a promotion": {
    async check(scene, grant) {
      await recordPromotion(scene)
      const fenceFloor = nextFloor()
      assertAtLeast(await grant({ fenceFloor }), fenceFloor)
    },
  },
  'the token exceeds the floor of an earlier renewal that was sent in a batch': {
    async check({ store, rival, former }, grant) {
      const neighbour = await hold(store, claimOf(neighbourOf(former.key)))
      const batch = [neighbour, former].map((held) => ({ ...held, fenceFloor: nextFloor() }))
      await rival.renew(batch)
      await rival.renew([former])
      await rival.release([neighbour])
      assertAtLeast(await grant(), batch[1].fenceFloor + 1n)
    },
  },
  'the token reaches the clock, as it must if a restored backup has lost later ones': {
    followsClock: true,
    async check(scene, grant) {
      await until('the clock has passed the former token', async () => clockToken(scene) > scene.former.fence + 100n)
      const lowest = clockToken(scene)
      assertAtLeast(await grant(), lowest)
    },
  },
  'the token skips after a promotion that no client has noticed': skips((scene) => scene.promote()),
  'the token skips after a promotion that has been recorded': skips(recordPromotion),
  'a promotion advances the clock of the token': {
    followsClock: true,
    async check(scene, grant) {
      await recordPromotion(scene)
      const lowest = clockToken(scene)
      assertAtLeast(await grant(), lowest)
    },
  },
  'the lease lasts for its lock delay, and no shorter request of its holder cuts that': {
    async check(scene, grant) {
      const { store } = scene
      const held = await grant({ lockDelayMs: HOUR_MS })
      await assertLastsAnHour(scene, held)
      const brief = { ...claimOf(), ...held, lockDelayMs: 0 }
      await hold(store, brief)
      await assertLastsAnHour(scene, held, 'a repeated request')
      await store.renew(brief, call)
      await assertLastsAnHour(scene, held, 'a renewal')
      await store.adopt({ ...brief, newOwner: held.owner, state: '' }, call)
      await assertLastsAnHour(scene, held, 'an adoption by the same owner')
    },
  },
  'the lease lasts for its minimum hold': {
    check: async (scene, grant) => assertLastsAnHour(scene, await grant({ minHoldMs: HOUR_MS })),
  },
  'the lease can be revoked, and then serves its holder no longer': {
    async check(scene, grant) {
      const { store } = scene
      const held = await grant()
      assert.equal((await store.renew(held, call)).kind, 'renewed')
      await revoke(scene)
      const revoked = { kind: 'lost', reason: 'revoked' }
      assert.equal((await store.acquire({ ...claimOf(), ...held }, call)).kind, 'held')
      assert.deepEqual(await store.renew(held, call), revoked)
      assert.deepEqual(await store.adopt({ ...claimOf(), ...held, newOwner: 'adopter', state: '' }, call), revoked)
      assert.deepEqual(await store.writeRecord(held, { value: 'late', retainMs: HOUR_MS }, call), revoked)
    },
  },
}

for (const [client, createTables] of Object.entries(await startTableServers()))
  describe(client, () => {
    for (const [name, rule] of Object.entries(RULES))
      describe(name, () => {
        let tables: Tables
        before(async () => {
          tables = await createTables()
        })
        after(() => tables.end())

        for (const [routeName, route] of Object.entries(ROUTES))
          test(routeName, async () => {
            const fenceFloor = rule.followsClock ? 0n : nextFloor()
            const scene = { ...tables, former: await holdWith(tables.store, { ...claimOf(), fenceFloor }) }
            await rule.check(scene, async (options) => {
              const held = await route(scene, { ...claimOf(scene.former.key.name), ...options })
              const [holding] = await tables.rival.read([held.key])
              assert.deepEqual([holding?.state, holding?.fence], ['held', held.fence])
              return held
            })
          })
      })

    test("a former holder's requests do not stand in for those that the holder sends at the same time", async (t) => {
      const tables = await createTables()
      t.after(() => tables.end())
      const { store } = tables
      const former = await holdWith(store, claimOf())
      const scene = { ...tables, former }
      const held = await afterwards(expire)(scene, claimOf(former.key.name))
      const together = async (send: (held: HeldRef, ms: number) => Promise<{ kind: string }>) => {
        const outcomes = await Promise.all([send(former, 1_000), send(held, HOUR_MS), send(former, 1_000)])
        return outcomes.map(({ kind }) => kind).join()
      }
      assert.equal(
        await together((each, lockDelayMs) => store.renew({ ...each, lockDelayMs }, call)),
        'lost,renewed,lost',
      )
      await assertLastsAnHour(scene, held, 'the renewal')
      const write = (each: HeldRef, retainMs: number) => store.writeRecord(each, { value: each.owner, retainMs }, call)
      assert.equal(await together(write), 'lost,written,lost')
      assert.deepEqual(await store.peekRecord(held.key, call), [held.owner])
      assert.equal(await together((each, keepMs) => store.release(each, { ...call, keepMs })), 'absent,released,absent')
      await assertLastsAnHour(scene, held, 'the release')
    })
  })
