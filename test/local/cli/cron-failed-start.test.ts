/** What `holdfast cron` says if the store fails to record the start of a run. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import { type CliFixture, isolatedTest, type Running } from '../../support/cli/fixture.js'
import { registerEarlier } from '../../support/cli/jobs.js'

/** Starts a job that is due. Each write of its slot also executes `statement`. */
async function startWithFault(cli: CliFixture, statement: string): Promise<Running> {
  const { cron } = await registerEarlier(cli, 'k')
  cli.sql(`CREATE TABLE orphans (id INTEGER PRIMARY KEY, parent REFERENCES orphans DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER fault AFTER INSERT ON holdfast_records WHEN NEW.name = 'k' BEGIN ${statement}; END`)
  return cli.start(['cron', '--quiet', 'k', cron, '-c', 'echo working'])
}

/** Returns the log once the job has run. */
async function recover(cli: CliFixture, replica: Running): Promise<string> {
  cli.sql('UPDATE holdfast_meta SET schema = 1; DROP TRIGGER fault')
  await replica.waitForOutput(/^working$/m)
  replica.process.kill('SIGTERM')
  return (await replica.ended).stderr
}

describe('a failed start', { concurrency: 2 }, () => {
  isolatedTest('cron promises no further try of a run that may be used up, even after another error', async (cli) => {
    // The deferred constraint fails the commit, and the effect of a failed commit is unknown.
    const replica = await startWithFault(cli, 'INSERT INTO orphans VALUES (1, 2)')
    await replica.waitForOutput(/may be used up/)
    cli.sql('UPDATE holdfast_meta SET schema = 2')
    await replica.waitForOutput(/cannot start yet \(.*has schema 2/)
    assert.doesNotMatch(await recover(cli, replica), /trying again/)
  })

  isolatedTest('cron says that it tries again if the store has refused the start', async (cli) => {
    const replica = await startWithFault(cli, "SELECT RAISE(ABORT, 'refused')")
    await replica.waitForOutput(/cannot start yet .*; trying again within the catch-up window/)
    assert.doesNotMatch(await recover(cli, replica), /used up/)
  })
})
