/** Mutants that show what each rule of the soak `job-health` detects. */

import assert from 'node:assert/strict'
import { symlinkSync } from 'node:fs'
import { test } from 'node:test'
import { explain } from '../../src/display/job-reasons.js'
import { checkOnce } from '../support/simulation/job-once-rules.js'
import { checkPresses, newPressTally } from '../support/simulation/job-press-rules.js'
import { checkJob, newTally } from '../support/simulation/job-rules.js'
import { mutate } from '../support/simulation/mutants.js'

/** The unmodified code must pass the history that catches the mutant. `firstSeed` only saves time. */
async function assertCaught(t, rule: string, only: string[], mutant, firstSeed = 1): Promise<void> {
  for (let seed = firstSeed; seed <= 40; seed++) {
    if (!(await checkJob(seed, newTally(), { ...mutant, only })).some((each) => each.startsWith(rule))) continue
    t.diagnostic(`caught by seed ${seed}`)
    return assert.deepEqual(await checkJob(seed, newTally(), { only }), [])
  }
  assert.fail('the mutant survived')
}

async function codeWith(t, edit) {
  const { module, end } = await mutate([edit].flat())
  t.after(end)
  symlinkSync(new URL('../../../node_modules', import.meta.url), new URL('../../node_modules', module))
  const load = (path: string) => import(new URL(path, module).href)
  return { ...(await load('../../src/index.js')), ...(await load('../../src/jobs/schedule/index.js')) }
}

const history = (file: string, from: string, to: string) => ({ file: `jobs/history/${file}.js`, from, to })
const gauge = (from: string, to: string) => history('watched-job', from, to)
const control = (from: string, to: string) => ({ file: 'jobs/control/controls.js', from, to })
const cron = (file: string, from: string, to: string) => ({ file: `jobs/schedule/${file}.js`, from, to })
const LATE_END = cron('waiting', ', UNSAVED_POLL)', ', { baseMs: 500, capMs: 60_000 })')
const WARNS_AT_ONCE = [
  cron('alerts/crash-watch', '!suspects.dueAlert(suspect, { readAt, isRead })', 'false'),
  cron('alerts/crash-watch', 'Math.min(LOOK.everyMs,', 'Math.min(1000,'),
]

for (const [rule, name, only, edit, firstSeed = 1] of [
  [
    'silent',
    'a slot without an entry is trusted',
    ['crash at once', 'history outage', 'kill at a request'],
    history('status', 'fence = slots.fenceOf(id)', 'fence = undefined'),
    4,
  ],
  [
    'silent',
    'a run in progress hides a failure',
    ['fail slowly'],
    history('status', "run.outcome !== 'running' && !isResumed(run)", '!isResumed(run)'),
  ],
  [
    'dropped',
    'a new schedule forgets the old one',
    ['new schedule'],
    cron('predecessors', 'registration.next > until', 'true'),
    8,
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
    5,
  ],
  ['false alarm', 'every deploy is a conflict', ['canary'], history('deadline', '> DEPLOY_MS', '> -Infinity')],
  [
    'untrue',
    'a miss names the wrong holder',
    ['slow'],
    cron('start-loop', "shorten(holder ?? 'another process')", "'operator'"),
    6,
  ],
  [
    'unnamed',
    'the holder of the key is not looked up',
    ['hold', 'all down'],
    history('current-status', 'return holding ?', 'return false ?'),
    6,
  ],
  ['in a pause', 'a replica ignores the pause', ['pause'], cron('decisions', 'if (facts.wasPaused)', 'if (false)')],
  [
    'missed in a pause',
    'paused times count as missed',
    ['pause'],
    cron('skips', 'if (isInPause(this.#schedule, plannedAt))', 'if (false)'),
  ],
  [
    'triggered twice',
    'a trigger leaves no slot',
    ['trigger'],
    { file: 'jobs/run/start.js', from: 'slots.add(slot,', to: 'slots.add(plan.trigger ? "other" : slot,' },
  ],
  [
    'not triggered',
    'a sleeping schedule is not woken',
    ['trigger'],
    [
      cron('start-loop', 'if (this.#triggers.next())', 'if (false)'),
      // The update of the history that follows a notice would wake it too.
      cron('start-loop', 'request();\n        this.#examineTriggers()', 'request;\n        this.#examineTriggers()'),
    ],
  ],
  [
    'withdrawn but run',
    'a start does not read the mark again',
    ['withdraw'],
    cron('triggers', 'await this.#claim(trigger, lease, slots)', '{}'),
  ],
  [
    'withdrawn but reported',
    'a withdrawn trigger counts as expired',
    ['withdraw'],
    [
      cron('alerts/expiries', 'if (trigger.withdrawn)', 'if (false)'),
      cron('alerts/monitor', 'this.#expiries.isWithdrawn(id)', 'false'),
    ],
  ],
  [
    'withdrawn but listed',
    'the status keeps every withdrawn trigger',
    ['withdraw'],
    history('current-status', '.filter(({ mayStillRun }) => mayStillRun)', '.slice()'),
  ],
  ['no alert', 'only the runner reports', ['crash later'], cron('job', 'monitor.examine(record)', '{}')],
  [
    'no warning',
    'a replica looks only once at a run in progress',
    ['no onAlert', 'crash later', 'slow'],
    cron('alerts/crash-watch', 'if (!this.#isIdle)', 'if (suspects?.size)'),
  ],
  ['false warning', 'a replica does not wait for a late end', ['no onAlert', 'succeed in an outage'], WARNS_AT_ONCE],
  ['false warning', 'a replica does not wait for the retry', ['no onAlert', 'crash later'], WARNS_AT_ONCE],
  [
    'needless warning',
    'a new replica warns of a crash that a success has followed',
    ['no onAlert', 'crash later'],
    cron('alerts/crash-watch', '? 0 : LOOK_BACK_MS', '? LOOK_BACK_MS : LOOK_BACK_MS'),
  ],
  ['needless alert', 'every replica reports', ['throw'], cron('alerts/reporter', 'this.#learn(stored)', 'void 0'), 3],
  ['stalled', 'a schedule waits for work that hangs', ['hang'], cron('index', 'if (lease.lost)', 'if (false)')],
  ['unreported', 'a loss is not passed to onError', ['hang'], cron('index', 'active, reject)', 'active, resolve)')],
  [
    'no retry',
    'the window of a retry counts from the planned time',
    ['fail slowly'],
    cron('schedule', 'Math.max(from, ', 'Math.max(plannedAt, '),
    6,
  ],
  [
    'late retry',
    'a retry has no window',
    ['crash later'],
    cron('schedule', 'Math.max(from, ', 'Math.max(from > plannedAt ? Infinity : from, '),
    6,
  ],
  ['repeated', 'the end of a run is stored late', ['succeed in an outage'], LATE_END, 26],
  ['false alert', 'the end of a run is stored late', ['succeed in an outage'], LATE_END, 3],
  [
    'retry not kept',
    'a failure of the store ends the retries',
    ['fail in an outage'],
    cron('planned-time', 'this.error = summary;', 'this.error = summary; if (this.attempts > 0) this.finish("used");'),
  ],
  [
    'vanished',
    'an expiry is not reported',
    ['backfill', 'slow'],
    cron('alerts/expiries', 'this.#open.size === 0', '!this.#open.clear()'),
    3,
  ],
  [
    'late trigger',
    'a trigger never expires',
    ['backfill', 'slow'],
    cron('triggers', 'this.#context.jobs.clock.wall() <= trigger.expiresAt', 'true'),
    3,
  ],
  [
    'undelivered',
    'a failed delivery is not repeated',
    ['throw', 'receiver down'],
    cron('alerts/reporter', 'failures >= MAX_DELIVERIES', 'true'),
  ],
  [
    'flood',
    'a failed delivery is repeated for ever',
    ['throw', 'receiver gone'],
    cron('alerts/reporter', 'failures >= MAX_DELIVERIES', 'false'),
  ],
  [
    'flood',
    'an outage is reported for each time',
    ['long outage'],
    cron('alerts/outage', 'this.#alertedAt + gapMs', '0'),
    4,
  ],
  [
    'unmarked',
    'a miss in an outage is reported as certain',
    ['long outage'],
    cron('alerts/outage', ', unconfirmed: true', ''),
  ],
  [
    'paused again',
    'a lost resume is not restored',
    ['lose a resume'],
    control('const pause = activePause(stored, wallMs)', 'const pause = undefined'),
  ],
  [
    'stalled',
    'jitter is not limited by the window',
    ['jitter'],
    cron('planned-time', 'next() * limitMs', 'next() * schedule.jitterMs'),
  ],
  [
    'retried after a stop',
    'a pending retry ignores it',
    ['stop', 'throw'],
    [
      cron('starter', '!!stopOf(', 'false && stopOf('),
      { file: 'jobs/control/format.js', from: ' || stop.plannedAt === run.slot', to: '' },
    ],
    14,
  ],
  [
    'not stopped',
    'held ignores it',
    ['stop', 'slow'],
    { file: 'core/lease.js', from: '&& !this.#core.noticeStop()', to: '' },
  ],
  [
    'no retry',
    'a pause that ended during the run cancels it',
    ['pause in a run'],
    cron('starter', 'Math.min(time.aliveAt, wallMs)', 'time.plannedAt'),
  ],
  [
    'retry not kept',
    'a run does not report that it has outlived a pause',
    ['pause in a run'],
    { file: 'jobs/run/life-reports.js', from: 'at > this.#aliveAt', to: 'false' },
  ],
  ['caught up', 'a time during a run is not skipped', ['skip'], cron('decisions', 'facts.isSkipped &&', 'false &&')],
  [
    'missed in a run',
    'a skip is a miss',
    ['skip', 'interval'],
    cron('misses', '!this.#skips.excuses(plannedAt, record)', 'true'),
  ],
  [
    'silent',
    'a run that has died goes on causing skips',
    ['skip', 'crash later', 'hold'],
    cron('skips', 'isCertain ? endedAt', 'true ? endedAt'),
    14,
  ],
  ['swallowed', 'a rerun skips like any run', ['skip', 'rerun'], cron('skips', 'triggeredFor >= plannedAt', 'true'), 2],
  [
    'missed in a run',
    'a time whose window a rerun outlasts is a miss',
    ['skip', 'rerun'],
    cron('skips', ' - EXCUSE_AHEAD_MS', ' + Infinity'),
    3,
  ],
  [
    'stalled',
    'an interval counts from the start',
    ['interval'],
    cron(
      'calendar',
      'Math.floor(time / this.#rule) * this.#rule',
      'Math.floor((time - 3e5) / this.#rule) * this.#rule + 3e5',
    ),
  ],
  [
    'gauge high',
    'a pending retry defers nothing',
    ['throw'],
    gauge('|| pendingRetry(', '|| false && pendingRetry('),
    14,
  ],
  ['gauge high', 'a running retry defers nothing', ['throw'], gauge('last === running ||', 'last !== running &&'), 14],
  ['gauge high', 'a stopped extra run counts', ['withdraw', 'slow'], gauge('!isStopped)', 'true)'), 5],
  [
    'gauge low',
    'a retry that will not come is still expected',
    ['stop', 'throw'],
    gauge('|| pendingRetry(', '|| last.retry || pendingRetry('),
    14,
  ],
  [
    'gauge dips',
    'a retry hides the failures of earlier times',
    ['fail slowly', 'deploy'],
    gauge('run.slot === retried && run.retry !== undefined', 'retried !== undefined'),
  ],
  [
    'gauge dips',
    'a new replica takes a run for alive',
    ['crash later'],
    gauge("#status = 'unread'", "#status = 'complete'"),
  ],
  ['wrong replica', 'a replica reports only once', ['throw'], cron('replica-reporter', 'this.#plan(pauseMs)', '')],
  ['over the limit', 'a job does not wait for its place', ['limit', 'slow'], cron('start-loop', ' || sleepMs > 0', '')],
])
  test(`mutant, ${rule}: ${name}`, async (t) => {
    await assertCaught(t, rule, only, { code: await codeWith(t, edit) }, firstSeed)
  })

test('mutant, pressed twice: a Rerun ignores a success', async (t) => {
  const code = await codeWith(t, { file: 'jobs/control/rerun.js', from: "return 'succeeded'", to: 'return undefined' })
  // These are the histories that CI plays.
  for (let seed = 101; seed <= 108; seed++)
    if ((await checkPresses(seed, newPressTally(), { code })).some((each) => each.startsWith('pressed twice'))) return
  assert.fail('the mutant survived')
})

test('mutant, untrue: a run without a record is said not to have started', (t) => {
  const claimMore = (job, wall) =>
    explain(job, wall)?.replace(/no start is recorded for the run of ([^:]*)/, 'the run for $1 did not start')
  return assertCaught(t, 'untrue', ['failover'], { explain: claimMore }, 6)
})

for (const [name, edit] of Object.entries({
  'a skipped call keeps its 0': gauge("'complete' : 'partial'", "'complete' : 'complete'"),
  'a skipped call withdraws a 1': gauge("'complete' : 'partial'", "'complete' : 'unread'"),
  'the runner does not report its success': gauge('this.noteRead(isStart ||', 'void (isStart ||'),
}))
  test(`mutant, once gauge: ${name}`, async (t) => {
    const code = await codeWith(t, edit)
    for (let seed = 1; seed <= 40; seed++)
      if ((await checkOnce(seed, newTally(), code)).length > 0)
        return assert.deepEqual(await checkOnce(seed, newTally()), [])
    assert.fail('the mutant survived')
  })
