import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ActorOptions, claim, stage } from '../../support/sqlite/actors.js'
import { openToAll, privileged } from '../../support/sqlite/hosts.js'
import { takeOversAfterKill } from '../../support/sqlite/scenarios.js'

/** `--kill-child`: the actor is the first process of its namespace, and dies with the `unshare` that made it. */
const hiddenHolders: [string, ActorOptions][] = [
  [
    'in a pid namespace of its own',
    { through: ['unshare', '--pid', '--fork', '--kill-child=SIGKILL', '--mount-proc'] },
  ],
  [
    'in a pid namespace of its own, with the outer /proc',
    { through: ['unshare', '--pid', '--fork', '--kill-child=SIGKILL'] },
  ],
]
for (const [where, options] of hiddenHolders) {
  test(`kill -9 of a holder ${where}: taken over when its TTL has passed, and not before`, privileged, async () => {
    const ttlMs = 1_000
    for (const { afterEnd } of await takeOversAfterKill(1, options, ttlMs)) {
      assert.ok(afterEnd >= 0, `taken over ${afterEnd} ms after the TTL had passed`)
    }
  })
}

test('a contender in another pid namespace does not take a living process for a dead one', privileged, async () => {
  await stage(async (_, actor) => {
    const holder = await actor()
    await holder.acquire(claim({ ttlMs: 60_000 }))
    for (const through of [
      ['unshare', '--pid', '--fork', '--mount-proc'],
      ['unshare', '--pid', '--fork'],
      ['unshare', '--mount-proc', '--pid', '--mount', '--fork'],
    ]) {
      const contender = await actor({ through })
      for (let i = 0; i < 3; i++) assert.equal((await contender.acquire(claim())).kind, 'held')
    }
    // Within one namespace, the same pair sees it: so does a mount namespace of its own.
    const neighbour = await actor({ through: ['unshare', '--mount'] })
    assert.equal((await neighbour.acquire(claim())).kind, 'held')
    await holder.kill()
    assert.equal((await neighbour.acquire(claim())).kind, 'granted')
  })
})

test(
  'hidepid: a user who cannot see the holder waits for it, and takes over from it when it is dead',
  privileged,
  async () => {
    await stage(async (folder, actor) => {
      const holder = await actor()
      await holder.acquire(claim({ ttlMs: 60_000 }))
      openToAll(folder)
      const contender = await actor({
        through: [
          'unshare',
          '--mount',
          'sh',
          '-ec',
          'mount -t proc -o hidepid=2 proc /proc; exec setpriv --reuid=65534 --regid=65534 --clear-groups "$@"',
          'sh',
        ],
      })
      assert.equal(await contender.sees(holder.process.pid ?? 0), false, 'the control: invisible to the contender')
      for (let i = 0; i < 3; i++) assert.equal((await contender.acquire(claim())).kind, 'held', 'invisible is not gone')
      await holder.kill()
      assert.equal((await contender.acquire(claim())).kind, 'granted')
    })
  },
)
