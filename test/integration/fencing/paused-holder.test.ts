/**
 * The story that fences are for, with every guard on its real server: a holder is stopped (SIGSTOP), another takes over and writes, and the first one
 * goes on where it was. And what must come of it however often holders are stopped: no update is lost that was acknowledged. More of the latter:
 * `npm run soak -- paused-holders`.
 */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { KINDS } from '../../support/fencing/fenced-resources.js'
import { type Holders, Stage } from '../../support/fencing/paused-holders.js'

const ROUNDS = 10

describe('a holder that was paused', { concurrency: 2 }, () => {
  let stage: Stage
  before(async () => {
    stage = await Stage.open()
  })
  /** Pairs of processes that the next kind can reuse. */
  const idle: Holders[] = []
  after(async () => {
    await Promise.all(idle.map((holders) => holders.end()))
    await stage.end()
  })

  for (const kind of KINDS) {
    describe(kind, { concurrency: 1 }, () => {
      let holders: Holders
      before(async () => {
        holders = idle.pop()?.using(kind) ?? (await stage.holders(kind))
      })
      after(() => idle.push(holders))

      test('its late write is refused, and nothing of it is there; control: without the guard it destroys the other one', async () => {
        const guarded = await holders.story('guarded', { advances: true, guarded: true }, 'b', false)
        assert.deepEqual(guarded, ['refused a', 'wrote b', 'has b'])
        const plain = await holders.story('plain', { advances: false, guarded: false }, 'b')
        assert.deepEqual(plain, ['wrote a', 'wrote b', 'has a'])
      })

      test('the read trap: with advance its write is refused; control: without, it is acknowledged, and lost', async () => {
        const advanced = await holders.story('advanced', { advances: true, guarded: true }, 'a')
        assert.deepEqual(advanced, ['refused a', 'wrote b', 'has b'])
        const trapped = await holders.story('trapped', { advances: false, guarded: true }, 'a')
        assert.deepEqual(trapped, ['wrote a', 'wrote b', 'has b'])
      })

      test('two who are stopped again and again: no acknowledged write is lost, and no refused one is there', async (t) => {
        const { wrote, refused, ...wrong } = await holders.rounds(ROUNDS)
        t.diagnostic(`${wrote.length} written, ${refused.length} refused`)
        assert.deepEqual(wrong, { failed: [], lost: [], sneaked: [] })
      })
    })
  }
})
