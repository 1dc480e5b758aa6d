/**
 * Some operations send a second request after the one for the lease: for the plain key, the records or the replicas.
 * The first request has succeeded in these tests, so only the second can notice that something has changed.
 */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import type { Claim, HeldRef, Store } from '../../../src/store.js'
import { READ_AHEAD } from '../../../src/stores/redis/lua/reads.js'
import type { RedisOptions } from '../../../src/stores/redis.js'
import { deferred } from '../../../src/util/async.js'
import { hold, plainClaim } from '../../support/core/claims.js'
import { commandProxy } from '../../support/redis/command-proxy.js'
import { RedisContext } from '../../support/redis/context.js'
import { redisServer } from '../../support/servers/redis.js'

const redis = new RedisContext(await redisServer())
const { server } = redis
after(() => redis.end())
const call = () => ({ signal: new AbortController().signal })

const PLAIN_KEY = 'locks:k'
const MAPPED = { plainKey: (key: string) => `locks:${key}` }
const rival = (await redis.store({ store: MAPPED })) as Required<Store>

const claimOf = (owner: string, terms: Partial<Claim> = {}) => plainClaim(owner, { ttlMs: 60_000, ...terms })
const adoptionOf = (held: HeldRef) => ({ ...held, newOwner: 'adopter', life: 'outlives-process', state: '' }) as const
const recordOf = (value: string) => ({ value, retainMs: 60_000 })

/** Empties the server, and opens a store whose commands pass through `rewrite`. */
async function open(t: TestContext, options: RedisOptions, rewrite: Parameters<typeof commandProxy>[1]) {
  await server.send('FLUSHALL')
  const { port, close } = await commandProxy(server.port, rewrite)
  const store = (await redis.store({ client: { port }, store: options })) as Required<Store>
  t.after(() => store.close().then(close))
  return store
}

/** Whether the command is the script for the plain key, with one of the actions that change it. */
const changesPlainKey = (command: string[]) =>
  command.includes(PLAIN_KEY) && command.some((argument) => /^(?:take|pass|delete) /.test(argument))

describe('a plain key', () => {
  /** Returns a store, and a function that runs `change` just before the operation's request for the plain key. */
  async function openInterruptible(t: TestContext) {
    let interrupt: (() => Promise<unknown>) | undefined
    const store = await open(t, MAPPED, async (command) => {
      if (changesPlainKey(command)) await interrupt?.()
      return command
    })
    async function interrupted<T>(operation: () => Promise<T>, change: () => Promise<unknown>): Promise<T> {
      let changing: Promise<unknown> | undefined
      interrupt = () => {
        changing ??= change()
        return changing.catch(() => {})
      }
      const outcome = await operation()
      assert.ok(changing, 'the operation sent no request for the plain key')
      await changing
      return outcome
    }
    return { store, interrupted }
  }

  const replace = (owner: string) => async (held: HeldRef) => {
    await rival.revoke(held.key, { force: true }, call())
    await hold(rival, claimOf(owner))
  }
  type Step = (held: Claim & HeldRef, store: Required<Store>) => Promise<unknown>
  const OPERATIONS = {
    'a repeated request': (held, store) => store.acquire(held, call()),
    'a renewal': (held, store) => store.renew(held, call()),
    'an adoption': (held, store) => store.adopt(adoptionOf(held), call()),
    'a forced revocation': (held, store) => store.revoke(held.key, { force: true }, call()),
    'the revocation of a grant': (held, store) => store.revokeGrant(held.key, held.fence, call()),
  } satisfies Record<string, Step>
  const CHANGES = {
    'another owner is granted': replace('successor'),
    'the same owner is granted again': replace('holder'),
    'the lease is adopted': (held) => rival.adopt(adoptionOf(held), call()),
    'the lease becomes a tombstone': (held) => rival.release(held, { ...call(), keepMs: 60_000 }),
    'the plain key is deleted': () => server.send('DEL', PLAIN_KEY),
  } satisfies Record<string, Step>
  const CASES: [keyof typeof OPERATIONS, keyof typeof CHANGES, outcome: string][] = [
    ['a repeated request', 'another owner is granted', 'held'],
    ['a repeated request', 'the same owner is granted again', 'held'],
    ['a repeated request', 'the lease is adopted', 'held'],
    ['a repeated request', 'the lease becomes a tombstone', 'held'],
    ['a renewal', 'another owner is granted', 'lost'],
    ['a renewal', 'the same owner is granted again', 'lost'],
    ['a renewal', 'the lease is adopted', 'lost'],
    ['a renewal', 'the lease becomes a tombstone', 'lost'],
    ['a renewal', 'the plain key is deleted', 'lost'],
    ['an adoption', 'another owner is granted', 'lost'],
    ['an adoption', 'the plain key is deleted', 'lost'],
    ['a forced revocation', 'another owner is granted', 'freed'],
    ['the revocation of a grant', 'another owner is granted', 'freed'],
  ]

  for (const [operation, change, expected] of CASES) {
    test(`is left alone by ${operation} if ${change} in between`, async (t) => {
      const { store, interrupted } = await openInterruptible(t)
      // The next token has one more digit, so as a string it sorts before this one.
      const held = await hold(store, claimOf('holder', { fenceFloor: 10n ** 16n - 1n }))
      let value: unknown
      const { kind } = await interrupted<{ kind: string }>(
        () => OPERATIONS[operation](held, store),
        async () => {
          await CHANGES[change](held)
          value = await server.send('GET', PLAIN_KEY)
        },
      )
      assert.deepEqual([kind, await server.send('GET', PLAIN_KEY)], [expected, value])
    })
  }

  test('does not grant a waiter whose lease is revoked before it has its whole term', async (t) => {
    const { store, interrupted } = await openInterruptible(t)
    const waiter = claimOf('waiter', { queue: true, minHoldMs: 600_000 })
    const { kind } = await interrupted(
      () => store.acquire(waiter, call()),
      () => rival.revoke(waiter.key, { force: false }, call()),
    )
    assert.equal(kind, 'held')
  })

  test('keeps its minimum hold through a renewal, and its owner through a refused adoption', async () => {
    await server.send('FLUSHALL')
    const held = await hold(rival, claimOf('holder', { minHoldMs: 600_000 }))
    const value = await server.send('GET', PLAIN_KEY)
    assert.equal((await rival.renew(held, call())).kind, 'renewed')
    await rival.revoke(held.key, { force: false }, call())
    assert.equal((await rival.adopt(adoptionOf(held), call())).kind, 'lost')
    assert.equal(await server.send('GET', PLAIN_KEY), value)
    assert.ok(Number(await server.send('PTTL', PLAIN_KEY)) > 500_000)
  })
})

test('a record that a proxy reads before it passes on the grant is not used', async (t) => {
  const hasLeft = deferred()
  let former: HeldRef
  const store = await open(t, {}, async (command) => {
    if (command.includes('next') && command[1] !== READ_AHEAD) await hasLeft.promise
    if (command[1] !== READ_AHEAD) return command
    const values = (await server.send(...command)) as string[]
    await rival.writeRecord(former, recordOf('done'), call())
    await rival.release(former, call())
    hasLeft.resolve()
    return ['EVAL', 'return ARGV', '0', ...values]
  })
  // This also loads the acquire script. Otherwise both requests would be sent again, in the right order.
  former = await hold(store, claimOf('former'))
  await rival.writeRecord(former, recordOf('started'), call())
  const held = await hold(store, claimOf('next', { readAhead: [] }))
  const outcome = await store.readRecord(held, { ...call(), sinceGrantTo: held.owner })
  assert.deepEqual(outcome, { kind: 'read', values: ['done'] })
})

describe('with waitReplicas', () => {
  const OPERATIONS: Record<string, (store: Required<Store>, held: Claim & HeldRef) => Promise<unknown>> = {
    'a repeated request': (store, held) => store.acquire(held, call()),
    'a renewal': (store, held) => store.renew(held, call()),
    'an adoption': (store, held) => store.adopt(adoptionOf(held), call()),
  }
  for (const [name, operation] of Object.entries(OPERATIONS)) {
    for (const lacks of ['holdfast:lease:default:k', PLAIN_KEY]) {
      test(`${name} fails if the replica has not confirmed ${lacks}`, async (t) => {
        let isBehind = false
        let lastKey = ''
        // The proxy answers WAIT in place of a replica.
        const store = await open(t, { ...MAPPED, waitReplicas: 1 }, (command) => {
          if (/^wait$/i.test(command[0])) return ['EVAL', `return ${isBehind && lastKey === lacks ? 0 : 1}`, '0']
          if (/^eval/i.test(command[0])) lastKey = command[3]
          return command
        })
        const held = await hold(store, claimOf('holder'))
        isBehind = true
        await assert.rejects(operation(store, held), { effect: 'unknown', message: /only 0 of 1 replicas/ })
      })
    }
  }

  test('a grant fails if the server refuses WAIT', async (t) => {
    await server.send('ACL', 'SETUSER', 'default', '-wait')
    t.after(() => server.send('ACL', 'SETUSER', 'default', '+wait'))
    const store = await open(t, { waitReplicas: 1 }, (command) => command)
    await assert.rejects(store.acquire(claimOf('holder'), call()), { effect: 'unknown', message: /while running WAIT/ })
  })

  test('a WAIT that is under way does not confirm a later grant', async (t) => {
    const [isWaiting, isSent] = [deferred(), deferred()]
    let replicas = 1
    let onWait: (() => Promise<unknown>) | undefined
    const store = await open(t, { waitReplicas: 1 }, async (command) => {
      if (command.includes('later')) isSent.resolve()
      if (!/^wait$/i.test(command[0])) return command
      const reply = ['EVAL', `return ${replicas}`, '0']
      await onWait?.()
      return reply
    })
    // This also loads the script, so that each later request is sent once.
    const held = await hold(store, claimOf('holder'))
    onWait = () => {
      replicas = 0
      isWaiting.resolve()
      return isSent.promise
    }
    const earlier = store.acquire(held, call())
    await isWaiting.promise
    const later = store.acquire(claimOf('later', { key: { ...held.key, name: 'other' } }), call())
    await assert.rejects(later, { effect: 'unknown', message: /only 0 of 1 replicas/ })
    assert.equal((await earlier).kind, 'granted')
  })
})
