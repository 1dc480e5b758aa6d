/** When `run` signals its command, in virtual time. The command ignores TERM. */
import assert from 'node:assert/strict'
import type { ProcessTree } from '../../../src/cli/process/tree.js'
import { CommandDeadline } from '../../../src/cli/run/command-deadline.js'
import { createPlan } from '../../../src/cli/run/plan.js'
import { nextLoopIteration } from '../../../src/runtime/environment.js'
import { type Fixture, onFixture } from '../../support/core/fixture.js'

/** With the fixture's TTL of 1 s, the deadline is 988 ms after a renewal and the margin is 50 ms. */
const PLAN = createPlan(1_000, 200)

async function watched({ env: { clock }, leases, runUntil }: Fixture, heartbeat: boolean, killLeadMs = 0) {
  const startedAt = clock.now()
  const lease = await runUntil(leases.acquire('k', { heartbeat }))
  const times: { lost?: number; term?: number; kill?: number } = {}
  const record = (name: keyof typeof times) => () => {
    times[name] ??= Math.round(clock.now() - startedAt)
  }
  lease.signal.addEventListener('abort', record('lost'))
  const tree: Pick<ProcessTree, 'terminate' | 'kill' | 'scan' | 'killLeadMs'> = {
    killLeadMs,
    terminate: record('term'),
    kill: record('kill'),
    scan: () => ({ seen: [], isGone: times.kill !== undefined }),
  }
  const events = { deadlineMoved() {}, terminating() {}, killing() {} }
  return {
    times,
    deadline: new CommandDeadline(lease, clock, PLAN, tree as ProcessTree, events, { waitsForCommand: false }),
  }
}

/** `CommandDeadline` yields to the real event loop before it sends TERM, so time must not jump ahead. */
async function stepOneTtl(fixture: Fixture): Promise<void> {
  for (let ms = 0; ms < 1_000; ms++) {
    await nextLoopIteration()
    await fixture.advance(1)
  }
}

onFixture(
  'without renewals, KILL precedes the deadline by the margin and TERM precedes KILL by the grace',
  async (fixture) => {
    const { times } = await watched(fixture, false)
    await stepOneTtl(fixture)
    assert.deepEqual(times, { term: 738, kill: 938, lost: 988 })
  },
)

for (const [leadMs, kill] of [
  [100, 838],
  [5_000, 788],
])
  onFixture(`a kill that takes ${leadMs} ms begins earlier, but after TERM`, async (fixture) => {
    const { times } = await watched(fixture, false, leadMs)
    await stepOneTtl(fixture)
    assert.deepEqual(times, { term: 738, kill, lost: 988 })
  })

for (const [name, force] of [
  ['a revocation sends TERM in the next step and KILL after the grace', false],
  ['a forced revocation sends KILL at once', true],
] as const) {
  onFixture(name, async (fixture) => {
    const { times, deadline } = await watched(fixture, true)
    await fixture.advance(5_000)
    assert.equal(deadline.isWatching, true)
    await fixture.runUntil(fixture.others.revoke('k', { force }))
    await stepOneTtl(fixture)
    const { lost = Number.NaN } = times
    assert.deepEqual(times, force ? { lost, kill: lost } : { lost, term: lost + 1, kill: lost + 200 })
  })
}
