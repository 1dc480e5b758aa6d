import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ActorOptions, claim, withSandbox } from '../../support/sqlite/actors.js'
import { openToAll, privileged } from '../../support/sqlite/hosts.js'
import { takeOversAfterKill } from '../../support/sqlite/scenarios.js'

/** `--kill-child`: the actor is the first process of its namespace, and dies with the `unshare` that made it. */
const hiddenHolders: [string, ActorOptions][] = [
  ['in its own PID namespace', { through: ['unshare', '--pid', '--fork', '--kill-child=SIGKILL', '--mount-proc'] }],
  [
    'in its own PID namespace with the outer /proc',
    { through: ['unshare', '--pid', '--fork', '--kill-child=SIGKILL'] },
  ],
]
for (const [where, options] of hiddenHolders) {
  test(`the lease of a killed holder ${where} lasts until its TTL has passed`, privileged, async () => {
    const ttlMs = 1_000
    for (const { afterEnd } of await takeOversAfterKill(1, options, ttlMs)) {
      assert.ok(afterEnd >= 0, `taken over ${afterEnd} ms after the TTL had passed`)
    }
  })
}

test('a contender in another PID namespace does not treat a live holder as dead', privileged, async () => {
  await withSandbox(async (_, actor) => {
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
    // A separate mount namespace alone does not prevent detecting the death.
    const neighbour = await actor({ through: ['unshare', '--mount'] })
    assert.equal((await neighbour.acquire(claim())).kind, 'held')
    await holder.kill()
    assert.equal((await neighbour.acquire(claim())).kind, 'granted')
  })
})

test(
  'with hidepid, another user waits while the holder is alive and takes over once it is dead',
  privileged,
  async () => {
    await withSandbox(async (directory, actor) => {
      const holder = await actor()
      await holder.acquire(claim({ ttlMs: 60_000 }))
      openToAll(directory)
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
      for (let i = 0; i < 3; i++) assert.equal((await contender.acquire(claim())).kind, 'held', 'hidden, but alive')
      await holder.kill()
      assert.equal((await contender.acquire(claim())).kind, 'granted')
    })
  },
)
