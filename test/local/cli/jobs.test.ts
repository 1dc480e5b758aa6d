/** Tests the slots of run, and the commands that read their history. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { coreOf } from '../../../src/core/lease.js'
import { createLeases } from '../../../src/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { checkKilledJob } from '../../support/checks/blocked-job.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { fillBucket } from '../../support/simulation/full-bucket.js'

describe('jobs and history', { concurrency: 2 }, () => {
  isolatedTest('a failed slot is reported by a repeat, show and jobs --check, until --clear', async (cli) => {
    const run = (...flags) => cli.run(['run', ...flags, '--slot', 'march', '--label', 'web-1', 'k', '-c', 'exit 3'])
    assert.equal((await cli.run(['jobs', '--check'])).code, 1)
    assert.ok(!existsSync(cli.db))
    assert.equal((await run()).code, 3)
    // The repeat holds the key while it reads the slot, so `show` comes after it.
    const [repeat, check] = await Promise.all([run('--no-retry'), cli.run(['jobs', '--check'])])
    const show = await cli.run(['show', 'k'])
    assert.deepEqual([repeat.code, show.code, check.code], [75, 1, 1])
    assert.match(
      repeat.stderr,
      /slot "march".*by web-1 .* failed \(exit status 3\); to run it again now, use a new slot/,
    )
    assert.match(show.stderr, /is free.*\n.*last run: failed \(exit status 3\) on web-1/)
    assert.match(check.stderr, /"k": the last run, on web-1, failed \(exit status 3\); see holdfast history k/)
    assert.equal((await cli.run(['history', '--clear', 'k'])).code, 0)
    const [cleared, used] = await Promise.all([cli.run(['history', '--json', 'k']), run()])
    assert.deepEqual([cleared.code, cleared.stdout, used.code], [1, 'null\n', 75])
  })

  isolatedTest('a name beyond about a million is refused until --retain is given', async (cli) => {
    const store = sqliteStore({ path: `${cli.directory}/names.db` })
    const leases = createLeases(store)
    for (let n = 0; n < 64; n++) await leases.once('k', { slot: `name ${n}` }, () => {})
    await fillBucket(store, 'k', 'name 0', Date.now() + 86_400_000)
    await leases.close()
    await store.close()
    const run = (...flags) => cli.run(['run', '--store=sqlite:names.db', ...flags, '--slot=new', 'k', '-c', 'echo ran'])
    const refused = await run()
    assert.deepEqual([refused.code, refused.stdout], [64, ''])
    assert.match(refused.stderr, /about a million slot names.*Set --retain /s)
    assert.equal((await run('--retain=30d')).stdout.trim(), 'ran')
  })

  isolatedTest('-E 0 hides a slot that has succeeded, but one that has failed only with --no-retry', async (cli) => {
    const log = `${cli.directory}/log`
    const run = (slot, ...more) => cli.run(['run', '-n', '-E', '0', '--quiet', '--slot', slot, ...more])
    assert.deepEqual([(await run('v1', 'k', '--', 'true')).code, (await run('v2', 'k', '-c', 'exit 3')).code], [0, 3])
    const refused = await run('v2', '--json-log', log, 'k', '-c', 'echo ran')
    assert.deepEqual([refused.code, refused.stdout], [1, ''])
    assert.match(refused.stderr, /"v2" of "k".* failed \(exit status 3\).*a new name to --slot.*pass --no-retry/)
    assert.match(readFileSync(log, 'utf8'), /"outcome":"slot-failed"/)
    for (const flags of [['v1'], ['v2', '--no-retry']]) {
      const { code, stdout, stderr } = await run(...flags, 'k', '-c', 'echo ran')
      assert.deepEqual([code, stdout, stderr], [0, '', ''])
    }
    assert.equal((await run('v2', '--retry', '--no-retry', 'k', '--', 'true')).code, 64)
  })

  isolatedTest('a slot that has failed is refused while another process holds the key', async (cli) => {
    const run = (slot, ...more) => cli.run(['run', '-n', '-E', '0', '--quiet', '--slot', slot, ...more])
    assert.equal((await run('v1', 'k', '-c', 'exit 3')).code, 3)
    assert.equal((await cli.run(['acquire', '--ttl', '10m', 'k'])).code, 0)
    const refused = await run('v1', 'k', '-c', 'echo ran')
    assert.deepEqual([refused.code, refused.stdout], [1, ''])
    assert.match(refused.stderr, /"v1" of "k".* failed \(exit status 3\)/)
    for (const flags of [['v2'], ['v1', '--no-retry']]) {
      const { code, stdout } = await run(...flags, 'k', '-c', 'echo ran')
      assert.deepEqual([code, stdout], [0, ''])
    }
  })

  isolatedTest('a command that cannot start leaves the slot, and a new slot name repairs a failure', async (cli) => {
    const log = `${cli.directory}/log`
    const codes = []
    for (const command of ['nosuchcmd', cli.directory, 'false'])
      codes.push((await cli.run(['run', '--slot', 'a', '--json-log', log, 'k', '--', command])).code)
    assert.deepEqual(codes, [127, 126, 1])
    assert.equal(readFileSync(log, 'utf8').match(/"outcome":"not-started"/g).length, 2)
    const advice = /^to rerun +holdfast (.*)$/m.exec((await cli.run(['history', 'k'])).stdout)
    assert.ok(advice)
    await cli.run(advice[1].replace('COMMAND', 'true').split(' '))
    assert.equal((await cli.run(['jobs', '--check'])).code, 0)
  })

  isolatedTest('--retry repeats a slot until it succeeds, and each ending is recorded', async (cli) => {
    const flags = ['--slot', 'march', '--retry', '--retain', '90d', '--overdue-after', '40d', 'k']
    const codes = []
    for (const command of [
      ['--', './missing'],
      ['-c', 'kill -9 $$'],
      ['--', 'true'],
      ['--', 'true'],
    ])
      codes.push((await cli.run(['run', ...flags, ...command])).code)
    assert.deepEqual(codes, [127, 137, 0, 75])
    const { code, stdout } = await cli.run(['jobs', '--json', '--check'])
    const [{ runs, lastSuccessAt, overdueAt }] = JSON.parse(stdout)
    assert.deepEqual(
      runs.map(({ outcome, error }) => error ?? outcome),
      ['succeeded', 'killed by SIGKILL', 'not started: exit status 127'],
    )
    assert.deepEqual([code, Date.parse(overdueAt) - Date.parse(lastSuccessAt)], [0, 40 * 86_400_000])
  })

  isolatedTest('a job that is killed in synchronous work fails the check, also during the next run', async (cli) => {
    await using leases = await connect(`sqlite:${cli.directory}/jobs.db`)
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/jobs.db` }
    await checkKilledJob(leases, env.HOLDFAST_STORE, 'k')
    await leases.once('k', { slot: 'rerun', ttlMs: 30_000 }, async () => {
      const [check, metrics] = await Promise.all(
        ['--check', '--metrics'].map((flag) => cli.run(['jobs', flag], { env })),
      )
      assert.equal(check.code, 1)
      assert.match(check.stdout, /CONFIRMED\nk +running \(failed\) .*\d\d:\d\d:\d\d [+-]\d{4}\n/)
      assert.match(check.stderr, /the previous run, on blocker, has no recorded end/)
      assert.match(metrics.stdout, /^holdfast_job_failed\{key="k"\} 1$/m)
    })
    assert.equal((await cli.run(['jobs', '--check', '--expect', 'k'], { env })).code, 0)
  })

  isolatedTest('a job that is unreadable, or expected and absent, fails the check by name', async (cli) => {
    await using leases = await connect(`sqlite:${cli.directory}/jobs.db`)
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/jobs.db` }
    const header = (version: number, key: string) => `{"history":${version},"namespace":"default","key":"${key}"`
    for (const key of ['fine', 'slots']) await leases.once(key, { slot: 'a' }, () => {})
    for (const [key, value] of Object.entries({
      'cut#holdfast-history': header(1, 'cut'),
      'newer#holdfast-history': `${header(2, 'newer')}}`,
      'garbage#holdfast-history': 'garbage',
      slots: 'garbage',
    }))
      await leases.run(key, { waitMs: 30_000 }, (lease) => coreOf(lease).writeRecord({ value, retainMs: 3_600_000 }))
    const expect = ['--expect', 'garbage', '--expect', 'absent']
    const [check, metrics, fine, absent, misuse] = await Promise.all(
      [
        ['--check', ...expect],
        ['--metrics', ...expect],
        ['--check', 'fi'],
        ['--check', 'fi', '--expect', 'absent'],
        expect,
      ].map((args) => cli.run(['jobs', ...args], { env })),
    )
    assert.deepEqual(
      [check, metrics, fine, absent, misuse].map(({ code }) => code),
      [1, 0, 0, 1, 64],
    )
    const broken = ['absent', 'cut', 'garbage', 'newer', 'slots']
    const keysIn = (text: string, pattern: RegExp) => [...text.matchAll(pattern)].map(([, key]) => key).sort()
    assert.deepEqual(keysIn(check.stderr, /^holdfast: "(\w+)"/gm), broken)
    assert.deepEqual(keysIn(metrics.stdout, /^holdfast_job_failed\{key="(\w+)"\} 1$/gm), broken)
    assert.match(check.stderr, /"newer".*a newer version/)
  })

  isolatedTest('--clear --future-slots frees only the slots in the future', async (cli) => {
    await using leases = await connect(`sqlite:${cli.directory}/jobs.db`)
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/jobs.db` }
    const slots = [-1, 1].map((hours) => new Date(Date.now() + hours * 3_600_000))
    const ran = async (slot: Date) => (await leases.once('k', { slot }, () => {})).ran
    for (const slot of slots) await ran(slot)
    assert.equal((await cli.run(['history', '--future-slots', 'k'], { env })).code, 64)
    assert.equal((await cli.run(['history', '--clear', '--future-slots', 'k'], { env })).code, 0)
    assert.deepEqual([await ran(slots[0]), await ran(slots[1])], [false, true])
  })

  isolatedTest('keys, slots and labels stay text in every format', async (cli) => {
    const text = 'a"\\\n\x1b[2J\u202e'
    await using leases = await connect(`sqlite:${cli.directory}/other.db`, { label: text })
    await leases.once(text, { slot: text }, () => {})
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/other.db` }
    const output = async (...args: string[]) => (await cli.run(args, { env })).stdout
    const [table, history, json, metrics] = await Promise.all([
      output('jobs'),
      output('history', text),
      output('jobs', '--json'),
      output('jobs', '--metrics'),
    ])
    const count = (all: string) => all.split('a"\\\\n\\x1b[2J\\u202e').length - 1
    assert.deepEqual([count(table), count(history), JSON.parse(json)[0].key], [2, 3, text])
    assert.ok(!json.includes('\u202e'))
    assert.ok(metrics.includes('\nholdfast_job_overdue{key="a\\"\\\\\\n\x1b[2J\u202e"} 0\n'), metrics)
  })
})
