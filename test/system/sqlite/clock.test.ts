import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Actor, type ActorOptions, stage } from '../../support/sqlite/actors.js'
import { lasting } from '../../support/sqlite/holds.js'
import { faketime, privileged, withFaketime } from '../../support/sqlite/hosts.js'
import { hostNow } from '../../support/sqlite/scenarios.js'

/** A contender that is not of this host, in its eyes: what it must be told, and how long it must watch. */
const strangers: [string, ActorOptions | ((folder: string) => ActorOptions)][] = [
  [
    'another boot id',
    (folder) => {
      writeFileSync(`${folder}/boot_id`, '11111111-2222-3333-4444-555555555555\n')
      return {
        through: ['unshare', '--mount'],
        before: `mount --bind ${folder}/boot_id /proc/sys/kernel/random/boot_id`,
      }
    },
  ],
  [
    'another time namespace, ahead',
    { through: ['unshare', '-T', '--boottime', '100000', '--monotonic', '100000', '--fork', '--kill-child'] },
  ],
]

for (const [what, how] of strangers) {
  test(`${what}: take-over only after watching the TTL, also by contenders that come and go`, privileged, async () => {
    await stage(async (folder, actor) => {
      const options = typeof how === 'function' ? how(folder) : how
      const ttlMs = 700
      const holder = await actor()
      const { identity } = await holder.about()
      const visit = async (): Promise<string> => {
        const visitor = await actor(options)
        assert.notEqual((await visitor.about()).identity, identity)
        const { kind } = await visitor.acquire(lasting())
        await visitor.kill()
        return kind
      }
      // believing.test.ts covers a holder that keeps renewing.
      assert.equal((await holder.acquire(lasting({ ttlMs }))).kind, 'granted')
      await holder.kill()
      await sleep(ttlMs)
      assert.equal(await visit(), 'held', 'the wait starts when a contender first sees the lease')
      // The store waits 2% and 50 ms longer than the TTL.
      await sleep(ttlMs + 100)
      assert.equal(await visit(), 'granted')
    })
  })
}

test('an invented /proc/uptime changes nothing', privileged, async () => {
  await stage(async (folder, actor) => {
    writeFileSync(`${folder}/uptime`, '12.34 56.78\n')
    const options = { through: ['unshare', '--mount'], before: `mount --bind ${folder}/uptime /proc/uptime` }
    const [holder, contender] = [await actor(options), await actor()]
    await keepsToTime(holder, contender)
    const [other, liar] = [await actor(), await actor(options)]
    await keepsToTime(other, liar)
  })
})

for (const step of ['+1h', '-1h']) {
  test(`a wall clock that is ${step} off neither frees nor prolongs, and fences grow`, withFaketime, async () => {
    await stage(async (_, actor) => {
      const [holder, contender] = [
        await actor(),
        await actor({ env: { LD_PRELOAD: faketime ?? '', FAKETIME: step, DONT_FAKE_MONOTONIC: '1' } }),
      ]
      const apart = ((await contender.about()).wall - (await holder.about()).wall) / 60_000
      assert.ok(Math.abs(apart) > 59, `the control: ${apart} minutes apart`)
      await keepsToTime(holder, contender)
      await keepsToTime(contender, holder)
    })
  })
}

/** Refused until the TTL has passed, granted then, with a greater fence. */
async function keepsToTime(holder: Actor, contender: Actor): Promise<void> {
  const held = lasting({ ttlMs: 400 })
  const asked = hostNow()
  const grant = await holder.acquire(held)
  assert.ok(grant.kind === 'granted')
  const next = lasting()
  const taken = await contender.obtain(next)
  assert.ok(taken.at >= asked + 400, `taken after ${taken.at - asked} ms`)
  assert.ok(taken.fence > grant.fence)
  await contender.release(next)
}
