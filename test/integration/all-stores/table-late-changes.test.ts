/**
 * A lease changes after a request has looked at it, and before that request writes. The request must not affect the
 * lease that it finds then, or its record, and tokens must keep rising.
 */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import type { Claim, HeldRef, Holding, RenewOutcome } from '../../../src/store.js'
import type { TableDialect, TableGrant } from '../../../src/stores/sql-table/dialect.js'
import { claimOf } from '../../support/checks/table-failover.js'
import { startTableServers, type Tables } from '../../support/checks/table-servers.js'

type Lease = Claim & HeldRef

/** Far ahead of the clock, which would otherwise hide a token that repeats. Keys share counters, so each is higher. */
let latestFloor = 2n ** 56n
const nextFloor = () => (latestFloor += 2n ** 32n)
/** A request that extends the wrong lease by this much, or cuts it to a minute, cannot be mistaken for a delay. */
const HOUR_MS = 3_600_000

/** One key, and the tokens that it has had. */
class Scene {
  readonly tables: Tables
  /** The request whose lease changes. */
  readonly claim = { ...claimOf(), ttlMs: HOUR_MS / 2, label: 'first' }
  readonly key = this.claim.key
  lease: Lease
  #highest = 0n

  constructor(tables: Tables) {
    this.tables = tables
  }

  newClaim = (label: string): Claim => ({ ...claimOf(this.key.name), ttlMs: HOUR_MS / 2, label })
  expire = () => this.tables.setRemaining(this.key, -1)
  holding = async (): Promise<Holding | null> => (await this.tables.rival.read([this.key]))[0]
  write = (dialect: TableDialect, leases: Lease[], value: string, retainMs = HOUR_MS) =>
    dialect.records.write(leases.map((lease) => ({ ...lease, value, retainMs })))

  noteToken(fence: bigint): void {
    assert.ok(fence > this.#highest, `the token ${fence} follows ${this.#highest}`)
    this.#highest = fence
  }

  async hold(claim: Claim, dialect = this.tables.rival): Promise<Lease> {
    const [outcome] = await dialect.acquire([claim])
    assert.equal(outcome.kind, 'granted')
    if (claim.key.name === this.key.name) this.noteToken(outcome.fence)
    return { ...claim, fence: outcome.fence, fenceFloor: 0n }
  }

  async takeOver(fenceFloor = 0n): Promise<Lease> {
    await this.expire()
    return this.hold({ ...this.newClaim('rival'), fenceFloor })
  }
}

const CHANGES: Record<string, (scene: Scene, rival: TableDialect) => Promise<unknown>> = {
  'the lease is revoked': ({ key }, rival) => rival.revoke(key, false),
  'the lease expires': (scene) => scene.expire(),
  async 'a renewal raises the floor, and the lease expires'(scene, rival) {
    const fenceFloor = nextFloor()
    await rival.renew([{ ...scene.lease, fenceFloor }])
    scene.noteToken(fenceFloor)
    await scene.expire()
  },
  'another owner adopts the lease': ({ lease }, rival) =>
    rival.transfer({ ...lease, newOwner: 'adopter', label: 'adopter', state: '' }),
  'the lease is released and its key kept': ({ lease }, rival) => rival.keep([{ ...lease, keepMs: HOUR_MS / 2 }]),
  'a rival takes over': (scene) => scene.takeOver(),
  'a rival comes and goes': async (scene, rival) => rival.release([await scene.takeOver(nextFloor())]),
  async 'a rival comes and goes, and its row is pruned'(scene, rival) {
    await scene.takeOver(nextFloor())
    await scene.expire()
    await rival.prune(1_000)
  },
}

/** A grant, or whether the request has reported that its lease is still held. */
type Result = TableGrant | { readonly kind: 'postponed' } | boolean | null

interface Request {
  /** Frees the key before the request starts. A late copy of the first request is then granted before the change. */
  free?(scene: Scene): Promise<unknown>
  /** How long the record from before the request is kept. */
  readonly retainMs?: number
  /** The changes after which the request may still end the lease. */
  readonly except?: RegExp
  /** Returns the function that sends the request. */
  prepare(scene: Scene, slow: TableDialect): Promise<() => Promise<Result>> | (() => Promise<Result>)
}

const isRenewed = ([{ kind }]: RenewOutcome[]) => kind === 'renewed'
const first = <T>([result]: T[]) => result
const noResult = () => null
const other = (scene: Scene) => scene.hold(claimOf())

const REQUESTS: Record<string, Request> = {
  'a batch of requests for free keys': {
    free: ({ tables, lease }) => tables.rival.release([lease]),
    prepare: (scene, slow) => () => slow.acquire([{ ...scene.newClaim('late'), readAhead: [] }, claimOf()]).then(first),
  },
  'a second copy of a request for a free key': {
    free: (scene) => scene.expire(),
    prepare: (scene, slow) => () => slow.acquire([scene.claim]).then(first),
  },
  'a repeated request': {
    prepare: (scene, slow) => () => slow.acquire([{ ...scene.claim, ttlMs: 60_000 }]).then(first),
  },
  'a renewal with a floor': {
    prepare({ lease }, slow) {
      const fenceFloor = nextFloor()
      return () => slow.renew([{ ...lease, ttlMs: HOUR_MS, fenceFloor }]).then(isRenewed)
    },
  },
  'an adoption': {
    prepare: (scene, slow) => () =>
      slow.transfer({ ...scene.lease, newOwner: 'late', label: 'late', state: '' }).then(noResult),
  },
  'a handover': {
    except: /revoked/,
    prepare: (scene, slow) => () => slow.handOver(scene.lease, scene.newClaim('late')),
  },
  'a handover of a key that another store has reserved': {
    except: /revoked/,
    async prepare(scene, slow) {
      await scene.tables.rival.reserve([{ key: scene.key, waitedMs: 0, lifetimeMs: HOUR_MS }], 'another store')
      return () => slow.handOver(scene.lease, { ...scene.newClaim('late'), yieldsExceptTo: 'this store' })
    },
  },
  'a batch of releases': {
    except: /revoked/,
    async prepare(scene, slow) {
      const batch = [scene.lease, await other(scene)]
      return () => slow.release(batch).then(noResult)
    },
  },
  'the release of a key that is used again and again': {
    except: /revoked/,
    async prepare({ lease }, slow) {
      for (let releases = 0; releases < 4; releases++) await slow.release([{ ...lease, owner: 'earlier' }])
      return () => slow.release([lease]).then(noResult)
    },
  },
  'the release of a request that was never granted': {
    free: (scene) => scene.expire(),
    async prepare(scene, slow) {
      // Without any live lease, PostgreSQL could finish the statement before it has looked at the request.
      await other(scene)
      return () => slow.keep([{ ...scene.newClaim('late'), keepMs: 60_000 }]).then(noResult)
    },
  },
  'a release that keeps the key': {
    except: /revoked|expires/,
    prepare: (scene, slow) => () => slow.keep([{ ...scene.lease, keepMs: 60_000 }]).then(noResult),
  },
  'the revocation of one grant': {
    except: /revoked|adopts|kept/,
    prepare: (scene, slow) => () => slow.revoke(scene.key, true, scene.lease.fence).then(noResult),
  },
  'a batch of record writes': {
    async prepare(scene, slow) {
      const batch = [scene.lease, await other(scene)]
      return () => scene.write(slow, batch, 'late').then(first)
    },
  },
  'the pruning of leases': {
    free: (scene) => scene.expire(),
    async prepare(scene, slow) {
      // MySQL then stores a pruned token that covers the key's next one too.
      const higher = await scene.hold({ ...claimOf(), fenceFloor: nextFloor() })
      await scene.tables.setRemaining(higher.key, -1)
      return () => slow.prune(1_000).then(noResult)
    },
  },
  'the pruning of records': {
    retainMs: 0,
    prepare: (_scene, slow) => () => slow.records.prune(1_000).then(noResult),
  },
}

const summary = (holding: Holding | null) => holding && [holding.state, holding.label, holding.fence]

async function check(tables: Tables, request: Request, change: (typeof CHANGES)[string]): Promise<void> {
  const { slow, rival } = tables
  const scene = new Scene(tables)
  scene.lease = await scene.hold({ ...scene.claim, fenceFloor: nextFloor() }, slow)
  await scene.write(slow, [scene.lease], 'outdated', request.retainMs)
  await request.free?.(scene)
  const send = await request.prepare(scene, slow)
  let found: Holding | null | undefined
  tables.interruptNextWrite(async () => {
    if (request.free) scene.lease = await scene.hold(scene.claim)
    assert.deepEqual(await scene.write(rival, [scene.lease], 'latest'), [true])
    await change(scene, rival)
    found = await scene.holding()
  })
  const result = await send()
  const left = await scene.holding()

  assert.notEqual(found, undefined, 'the request was not interrupted')
  assert.notEqual(result, true, 'a lease that has ended was reported as held')
  if (result && result.kind === 'granted') {
    assert.equal(found, null, 'a key that was taken was granted')
    assert.equal(left?.fence, result.fence)
    scene.noteToken(result.fence)
    if (result.records?.length) assert.deepEqual(result.records, [['latest']])
  } else {
    assert.deepEqual(summary(left), summary(found))
    if (found) assert.ok(Math.abs(left.remainingMs - found.remainingMs) < HOUR_MS / 4, 'the expiry has moved')
  }
  assert.deepEqual(await rival.records.read([await scene.takeOver()]), [['latest']])
}

for (const [client, createTables] of Object.entries(await startTableServers()))
  describe(client, () => {
    let tables: Tables
    before(async () => {
      tables = await createTables()
    })
    after(() => tables.end())

    for (const [name, request] of Object.entries(REQUESTS))
      for (const [changeName, change] of Object.entries(CHANGES))
        if (!request.except?.test(changeName))
          test(`during ${name}, ${changeName}`, () => check(tables, request, change))

    test("a grant does not carry a record that an expired lease's holder was still writing", async () => {
      const { slow, rival, setRemaining } = tables
      const scene = new Scene(tables)
      const lease = await scene.hold(scene.claim)
      await scene.write(rival, [lease], 'outdated')
      await scene.expire()
      tables.interruptNextWrite(async () => {
        // This stands for a write that has checked the lease just before the expiry.
        await setRemaining(scene.key, 600)
        assert.deepEqual(await scene.write(rival, [lease], 'latest'), [true])
        await scene.expire()
      })
      const claim = { ...scene.newClaim('late'), readAhead: [] }
      const [{ fence, records }] = await slow.acquire([claim])
      assert.deepEqual(records?.length ? records : await slow.records.read([{ ...claim, fence }]), [['latest']])
    })
  })
