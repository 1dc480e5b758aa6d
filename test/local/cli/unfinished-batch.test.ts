/** Tests that the commands neither start nor suggest a run that would repeat work or skip it. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { registerEarlier, waitForStatus } from '../../support/cli/jobs.js'

const open = (cli) => connect(`sqlite:${cli.db}`, { ttlMs: 60_000, onWarning() {} })

describe('after a failure', { concurrency: 2 }, () => {
  isolatedTest('trigger refuses a new time while a batch is unfinished, and names the way to continue', async (cli) => {
    const { cron, plannedAt } = await registerEarlier(cli, 'k')
    await using leases = await open(cli)
    const [guard, invoices] = [sqliteGuard(new DatabaseSync(':memory:')), []]
    let bad = 2
    schedule(leases, 'k', { cron, timeZone: 'UTC', recordErrors: true, idlePollMs: 1_000 }, (lease, run) =>
      guard.each(lease, run, [1, 2, 3], { step: (id) => id }, (id, commit) =>
        id === bad ? Promise.reject(new Error('no rate')) : commit(() => void invoices.push(id)),
      ),
    )
    await waitForStatus(cli, 'k', ({ runs }) => runs[0]?.outcome === 'failed')
    const { runs } = JSON.parse((await cli.run(['history', '--json', 'k'])).stdout)
    assert.deepEqual(runs[0].failedSteps, [{ count: 1, error: 'Error', message: 'no rate', steps: ['2'] }])
    const trigger = (...flags: string[]) => cli.run(['trigger', '--wait', '1m', ...flags, 'k'])
    const adviceOf = ({ stderr }) => /is unfinished.*to do only the rest: holdfast (.*?); .*--force/.exec(stderr)[1]
    const refused = await trigger()
    assert.deepEqual([refused.code, adviceOf(refused)], [1, `trigger --planned-at ${plannedAt.toJSON()} k`])
    await trigger('--force')
    assert.deepEqual(invoices, [1, 3, 1, 3])
    bad = 0
    assert.equal((await cli.run([...adviceOf(await trigger()).split(' '), '--wait', '1m'])).code, 0)
    assert.deepEqual(invoices, [1, 3, 1, 3, 2])
    assert.equal((await trigger()).code, 0)
  })

  isolatedTest('a running batch and a time without its milliseconds are refused, and clearing warns', async (cli) => {
    mkdirSync(dirname(cli.db), { recursive: true, mode: 0o700 })
    await using leases = await open(cli)
    const [guard, end] = [sqliteGuard(new DatabaseSync(':memory:')), Promise.withResolvers()]
    schedule(leases, 'k', { cron: '0 0 29 2 *', idlePollMs: 1_000 }, (lease, run) =>
      guard.each(lease, run, [1, 2], { step: (id) => id }, (id, commit) => (id === 1 ? commit() : end.promise)),
    )
    const { plannedAt } = await leases.triggerJob('k')
    await waitForStatus(cli, 'k', ({ runs }) => runs[0]?.committed)
    const early = await cli.run(['trigger', 'k']).finally(end.resolve)
    assert.match(early.stderr, /did not trigger.*is unfinished.*wait for that run to end/)
    await waitForStatus(cli, 'k', ({ runs }) => runs[0].outcome === 'failed')
    const rounded = await cli.run(['trigger', '--planned-at', `${plannedAt.toJSON().slice(0, 19)}Z`, 'k'])
    assert.match(rounded.stderr, /did not trigger.*the unfinished one is for \S+ \S+\.\d{3} /)
    const { stderr } = await cli.run(['history', '--clear', 'k'])
    assert.ok(stderr.includes(`to continue: holdfast trigger --planned-at ${plannedAt.toJSON()} k`), stderr)
  })

  isolatedTest('trigger refuses a new time while a retry is pending', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    await using leases = await open(cli)
    const options = { cron, timeZone: 'UTC', retries: 1, retryDelayMs: 600_000, idlePollMs: 1_000 }
    schedule(leases, 'k', options, (_lease, { triggered }) => assert.ok(triggered))
    await waitForStatus(cli, 'k', ({ retry }) => retry)
    const { code, stderr } = await cli.run(['trigger', 'k'])
    assert.match(stderr, /will be retried from \d{4}-.*done twice.*--force/)
    assert.deepEqual([code, (await leases.history('k')).triggers], [1, undefined])
    assert.equal((await cli.run(['trigger', '--force', '--wait', '1m', 'k'])).code, 0)
  })

  isolatedTest('history advises running the program of once() again', async (cli) => {
    const store = `sqlite:${cli.directory}/jobs.db`
    await using leases = await connect(store, { ttlMs: 60_000 })
    const backfill = leases.once('k', { slot: 'totals', retry: true }, () => Promise.reject(new Error('down')))
    await assert.rejects(backfill, /down/)
    const { stdout, stderr } = await cli.run(['history', '--store', store, 'k'])
    assert.match(stdout, /^to retry +run the program that calls the job again/m, stderr)
    assert.doesNotMatch(stdout, /holdfast run/)
  })
})
