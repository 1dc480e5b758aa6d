import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Actor, type ActorOptions, withSandbox } from '../../support/sqlite/actors.js'
import { longClaim } from '../../support/sqlite/holds.js'
import { faketime, privileged, withFaketime } from '../../support/sqlite/hosts.js'
import { hostNow } from '../../support/sqlite/scenarios.js'

/** Ways to give a contender a different host clock identity. */
const foreignClocks: [string, ActorOptions | ((directory: string) => ActorOptions)][] = [
  [
    'another boot id',
    (directory) => {
      writeFileSync(`${directory}/boot_id`, '11111111-2222-3333-4444-555555555555\n')
      return {
        through: ['unshare', '--mount'],
        before: `mount --bind ${directory}/boot_id /proc/sys/kernel/random/boot_id`,
      }
    },
  ],
  [
    'another time namespace, ahead',
    { through: ['unshare', '-T', '--boottime', '100000', '--monotonic', '100000', '--fork', '--kill-child'] },
  ],
]

for (const [what, how] of foreignClocks) {
  test(`${what}: short-lived contenders take over only after observing a full TTL`, privileged, async () => {
    await withSandbox(async (directory, actor) => {
      const options = typeof how === 'function' ? how(directory) : how
      const ttlMs = 700
      const holder = await actor()
      const { identity } = await holder.about()
      const visit = async (): Promise<string> => {
        const visitor = await actor(options)
        assert.notEqual((await visitor.about()).identity, identity)
        const { kind } = await visitor.acquire(longClaim())
        await visitor.kill()
        return kind
      }
      // foreign-clock.test.ts covers a holder that keeps renewing.
      assert.equal((await holder.acquire(longClaim({ ttlMs }))).kind, 'granted')
      await holder.kill()
      await sleep(ttlMs)
      assert.equal(await visit(), 'not-ready', 'the wait starts when a contender first sees the lease')
      // The store waits 2% and 50 ms longer than the TTL.
      await sleep(ttlMs + 100)
      assert.equal(await visit(), 'granted')
    })
  })
}

test('a fake /proc/uptime does not affect expiry', privileged, async () => {
  await withSandbox(async (directory, actor) => {
    writeFileSync(`${directory}/uptime`, '12.34 56.78\n')
    const options = { through: ['unshare', '--mount'], before: `mount --bind ${directory}/uptime /proc/uptime` }
    const [holder, contender] = [await actor(options), await actor()]
    await assertTakeoverAfterTtl(holder, contender)
    const [other, faked] = [await actor(), await actor(options)]
    await assertTakeoverAfterTtl(other, faked)
  })
})

for (const step of ['+1h', '-1h']) {
  test(`a wall clock offset of ${step} affects neither expiry nor fencing token order`, withFaketime, async () => {
    await withSandbox(async (_, actor) => {
      const [holder, contender] = [
        await actor(),
        await actor({ env: { LD_PRELOAD: faketime ?? '', FAKETIME: step, DONT_FAKE_MONOTONIC: '1' } }),
      ]
      const apart = ((await contender.about()).wall - (await holder.about()).wall) / 60_000
      assert.ok(Math.abs(apart) > 59, `the control: ${apart} minutes apart`)
      await assertTakeoverAfterTtl(holder, contender)
      await assertTakeoverAfterTtl(contender, holder)
    })
  })
}

/** Asserts that the contender acquires the key only after the TTL, and with a higher fencing token. */
async function assertTakeoverAfterTtl(holder: Actor, contender: Actor): Promise<void> {
  const held = longClaim({ ttlMs: 400 })
  const requestedAt = hostNow()
  const grant = await holder.acquire(held)
  assert.ok(grant.kind === 'granted')
  const next = longClaim()
  const taken = await contender.obtain(next)
  assert.ok(taken.at >= requestedAt + 400, `taken after ${taken.at - requestedAt} ms`)
  assert.ok(taken.fence > grant.fence)
  await contender.release(next)
}
