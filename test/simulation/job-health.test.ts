/** The start of the soak `job-health`, and mutants that show what each of its rules detects. */

import assert from 'node:assert/strict'
import { symlinkSync } from 'node:fs'
import { test } from 'node:test'
import { explain } from '../../src/cli/output/job-reasons.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { runChild } from '../support/processes/child.js'
import { checkJob, newTally } from '../support/simulation/job-rules.js'
import { BUILT, editedText, mutate } from '../support/simulation/mutants.js'

const HISTORIES = IS_SAMPLE ? 40 : 200

test(`in ${HISTORIES} random histories, jobs --check agrees with what happened`, async () => {
  // The hooks of the test runner would double the time.
  const soak = new URL('../../scripts/soak.js', import.meta.url)
  const { code, stdout, stderr } = await runChild(soak, ['job-health', String(HISTORIES)])
  assert.equal(code, 0, stdout + stderr)
  const { histories, failed, ...tally } = JSON.parse(/^\{.*/m.exec(stdout)[0])
  assert.deepEqual([histories, failed], [HISTORIES, 0])
  assert.ok(
    Object.values(tally).every((count) => count > HISTORIES / 4),
    JSON.stringify(tally),
  )
})

for (const [seed, name] of [
  [2349, 'a trigger starts although a lost pause has to be restored first'],
  [4204, 'a crash is erased while no replica lives'],
  [5625, 'a time that has succeeded starts again after a failover, and fails'],
])
  test(`history ${seed}: ${name}`, async () => assert.deepEqual(await checkJob(seed), []))

/** The unmodified code must pass the history that catches the mutant. */
async function assertCaught(t, rule: string, only: string[], mutant): Promise<void> {
  for (let seed = 1; seed <= 40; seed++) {
    if (!(await checkJob(seed, newTally(), { ...mutant, only })).some((each) => each.startsWith(rule))) continue
    t.diagnostic(`caught by seed ${seed}`)
    return assert.deepEqual(await checkJob(seed, newTally(), { only }), [])
  }
  assert.fail('the mutant survived')
}

const history = (file: string, from: string, to: string) => ({ file: `core/jobs/history/${file}.js`, from, to })
const cron = (file: string, from: string, to: string) => ({ file: `cron/${file}.js`, from, to })

for (const [rule, name, only, edit] of [
  [
    'silent',
    'a slot without an entry is trusted',
    ['crash at once', 'history outage', 'kill at a request'],
    history('status', 'slots.promiseOf(id)', 'undefined'),
  ],
  [
    'silent',
    'a run in progress hides a failure',
    ['fail slowly'],
    history('status', "runs.find(({ outcome }) => outcome !== 'running')", 'runs[0]'),
  ],
  [
    'dropped',
    'a new schedule forgets the old one',
    ['new schedule'],
    cron('predecessors', 'registration.next > until', 'true'),
  ],
  [
    'silent',
    'replicas do not restore what the store has lost',
    ['flush', 'throw'],
    history('record', 'earlier.#cleared < this.#cleared', 'true'),
  ],
  [
    'false alarm',
    'a withdrawn schedule stays in force',
    ['canary'],
    history('deadline', 'Math.max(deadline.due, ...silentAt)', 'deadline.due'),
  ],
  ['false alarm', 'every deploy is a conflict', ['canary'], history('deadline', '> DEPLOY_MS', '> -Infinity')],
  [
    'untrue',
    'a miss names the wrong holder',
    ['slow'],
    cron('job', "shorten(holder ?? 'another process')", "'operator'"),
  ],
  [
    'unnamed',
    'the holder of the key is not looked up',
    ['hold', 'all down'],
    history('jobs', 'return holding ?', 'return false ?'),
  ],
  [
    'in a pause',
    'a replica ignores the pause',
    ['pause'],
    cron('planned-time', '!time.isFinished && wasPaused', 'false && wasPaused'),
  ],
  ['missed in a pause', 'paused times count as missed', ['pause'], cron('ledger', '!this.isExcused(time)', 'true')],
  [
    'triggered twice',
    'a trigger leaves no slot',
    ['trigger'],
    { file: 'core/jobs/start.js', from: 'slots.add(slot,', to: 'slots.add(plan.trigger ? "other" : slot,' },
  ],
  [
    'not triggered',
    'a sleeping schedule is not woken',
    ['trigger'],
    cron('job', 'if (this.#triggers.next())', 'if (false)'),
  ],
  ['no alert', 'only the runner reports', ['crash later'], cron('job', 'this.#alerts?.examine(record)', '{}')],
  ['needless alert', 'every replica reports', ['throw'], cron('alerts/reporter', '.flatMap(parse)', '.slice(0, 0)')],
  ['stalled', 'a schedule waits for work that hangs', ['hang'], cron('index', 'if (lease.lost)', 'if (false)')],
  ['unreported', 'a loss is not passed to onError', ['hang'], cron('index', 'active, reject)', 'active, resolve)')],
  [
    'no retry',
    'the window of a retry counts from the planned time',
    ['fail slowly'],
    cron('ledger', 'from + this.#catchUpMs', 'plannedAt + this.#catchUpMs'),
  ],
  [
    'late retry',
    'a retry has no window',
    ['crash later'],
    cron('ledger', 'from + this.#catchUpMs', 'from > plannedAt ? Infinity : from + this.#catchUpMs'),
  ],
])
  test(`mutant, ${rule}: ${name}`, async (t) => {
    if (IS_SAMPLE) return assert.ok(editedText(BUILT, edit).includes(edit.to))
    const { module, end } = await mutate([edit])
    t.after(end)
    symlinkSync(new URL('../../../node_modules', import.meta.url), new URL('../../node_modules', module))
    const load = (path: string) => import(new URL(path, module).href)
    await assertCaught(t, rule, only, { code: { ...(await load('../index.js')), ...(await load('../cron/index.js')) } })
  })

test('mutant, untrue: a run without a record is said not to have started', (t) => {
  const claimMore = (job, wall) =>
    explain(job, wall)?.replace(/no start is recorded for the run of ([^:]*)/, 'the run for $1 did not start')
  return assertCaught(t, 'untrue', ['failover'], { explain: claimMore })
})
