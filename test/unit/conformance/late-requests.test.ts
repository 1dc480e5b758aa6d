/** Tests the suite against stores that mishandle a lost reply or a cancelled request. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { StoreError } from '../../../src/errors.js'
import type { CallOptions, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { awaitResponse } from '../../../src/util/cancellation.js'
import type { LossyLink } from '../../../src/verification/conformance/index.js'
import { collect } from './collect.js'
import { releasesWhenCancelled } from './wrong-stores.js'

const background = { signal: new AbortController().signal }
const NO_REPLY = new Promise<never>(() => {})

/** Returns the checks that fail for a store whose lost replies never arrive. `change` adds its fault. */
async function failuresOf(change: (right: Store) => Partial<Store>): Promise<string[]> {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  async function lostReply(): Promise<LossyLink> {
    const client = server.connect()
    let isLosing = false
    const through = <T>(reply: Promise<T>, { signal }: CallOptions) =>
      isLosing ? awaitResponse(NO_REPLY, signal) : reply
    const right: Store = {
      ...client,
      acquire: (claim, call) => through(client.acquire(claim, call), call),
      renew: (held, call) => through(client.renew(held, call), call),
      release: (ref, call) => through(client.release(ref, call), call),
    }
    const setLosing = (value: boolean) => () => {
      isLosing = value
    }
    return { store: { ...right, ...change(right) }, lose: setLosing(true), heal: setLosing(false) }
  }
  const { failed } = await collect(() => () => server.connect(), { environment, wait: environment.advance, lostReply })
  return [...failed.keys()]
}

test('a store that only loses replies passes', async () => {
  assert.deepEqual(await failuresOf(() => ({})), [])
})

test('control: a store that releases the token when a request fails', async () => {
  const failed = await failuresOf((right) => ({
    acquire: (claim, call) =>
      right.acquire(claim, call).catch((cause) => {
        right.release(claim, background).catch(() => {})
        throw new StoreError('no reply, so the lease was released', 'released', { cause })
      }),
  }))
  assert.deepEqual(failed, ['ambiguity: an acquire that fails after its retry was sent leaves the grant alone'])
})

test('control: a store whose release hangs after a lost reply, until the lease has expired', async () => {
  const failed = await failuresOf((right) => {
    let hasLostReply = false
    return {
      acquire: (claim, call) =>
        right.acquire(claim, call).catch((error) => {
          hasLostReply = true
          throw error
        }),
      release: async (ref, call) =>
        hasLostReply && (await right.inspect(ref.key, call))
          ? awaitResponse(NO_REPLY, call.signal)
          : right.release(ref, call),
    }
  })
  assert.deepEqual(failed, ['ambiguity: an acquire without an answer can be given back (B060, B173)'])
})

test('control: a store that releases the token when a request is cancelled', async () => {
  const { failed } = await collect(releasesWhenCancelled)
  assert.deepEqual(
    [...failed.keys()],
    ['cancellation: an acquire that is cancelled after its retry was sent leaves the grant alone'],
  )
})
