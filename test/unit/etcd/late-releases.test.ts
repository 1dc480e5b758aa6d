import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClaimRegistry } from '../../../src/stores/etcd/claims.js'
import { LateReleases } from '../../../src/stores/etcd/late-releases.js'

test('failed releases are given up after a minute, however many there are', async () => {
  let now = 0
  const attemptTimes: number[] = []
  /** Every pause passes at once, and every attempt fails before its timeout. */
  const timer = (ms: number, callback: () => void, options?: { afterIo?: boolean }) => {
    if (options?.afterIo) attemptTimes.push(now)
    else
      queueMicrotask(() => {
        now += ms
        callback()
      })
    return { cancel() {} }
  }
  const state = { entry: {}, unwatch: () => assert.fail('the cluster is down') }
  const releases = new LateReleases({ clock: { now: () => now, timer }, get: () => state } as unknown as ClaimRegistry)
  for (let n = 0; n < 1_000; n++) releases.add({ key: { namespace: 'late', name: `k${n}` }, owner: `o${n}` }, 0)
  await new Promise(setImmediate)
  assert.equal(attemptTimes.at(-1), 60_000)
})
