/** The checks that each entry of the version matrix runs. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { conformance, type Harness } from '../../src/verification/conformance/index.js'
import { CliFixture } from '../support/cli/fixture.js'
import { until } from '../support/waiting/until.js'

export async function conformanceChecks(harness: Omit<Harness, 'test'>): Promise<void> {
  const checks = new Map<string, () => Promise<void>>()
  await conformance({ ttlMs: 1_000, ...harness, test: (name, run) => checks.set(name, run) })
  // PostgreSQL lists unresponsive holders in every namespace, and other checks create such holders.
  const isListing = (name: string) => name.includes(': list: ')
  describe(`${harness.name}: listing`, () => {
    for (const [name, run] of checks) if (isListing(name)) test(name, run)
  })
  describe(`${harness.name}: conformance`, { concurrency: 8 }, () => {
    for (const [name, run] of checks) if (!isListing(name)) test(name, run)
  })
}

/** Runs the CLI on this Node.js version, against the store at `url` or the default store. */
export function cliSmokeTest(name: string, url?: string): void {
  test(`${name}: commands take turns, and show, doctor and revoke work`, async (t) => {
    const cli = new CliFixture()
    t.after(() => cli.end())
    const env = { HOLDFAST_STORE: url }
    const expect = async (exitCode: number, ...args: string[]) => {
      const { code, stdout, stderr } = await cli.run(args, { env })
      assert.equal(code, exitCode, stderr)
      return stdout
    }
    const run = url ? ['run', '--trust-restart'] : ['run']
    const log = join(cli.directory, 'log')
    const job = [...run, '--json-log', log, 'k', '--', 'sh', '-c', 'echo "fence=$HOLDFAST_FENCE"; cat']

    const first = cli.start(job, { env, stdin: 'open' })
    const [, firstFence = ''] = await first.waitForOutput(/fence=(\d+)\n/)
    await expect(75, ...run, '-n', 'k', '--', 'true')
    assert.equal(JSON.parse(await expect(0, 'show', '--json', 'k')).state, 'held')
    assert.equal(JSON.parse(await expect(0, 'doctor', '--json')).safe, true)

    const second = cli.start(job, { env, stdin: 'open' })
    await until('the second command waits', async () => readFileSync(log, 'utf8').includes('"because":"held"'))
    assert.equal(second.stdout(), '')
    first.process.stdin?.end()
    const { code, stderr } = await first.ended
    assert.equal(code, 0, stderr)
    assert.doesNotMatch(stderr, /(Experimental|Deprecation)Warning/)
    const [, secondFence = ''] = await second.waitForOutput(/fence=(\d+)\n/)
    assert.ok(BigInt(secondFence) > BigInt(firstFence))

    await expect(0, 'revoke', '--force', '--yes', 'k')
    assert.equal((await second.ended).code, 76)
  })
}
