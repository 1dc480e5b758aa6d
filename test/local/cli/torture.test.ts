import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { parse } from '../../../src/cli/parser/args.js'
import { TORTURE } from '../../../src/cli/specs/torture.js'
import { launchDeployment } from '../../../src/cli/torture/deployments/launch.js'
import { parseOptions } from '../../../src/cli/torture/options.js'
import { judge } from '../../../src/cli/torture/result.js'
import { runTorture } from '../../../src/cli/torture/run.js'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'

const cli = cliFixture()

test('on SQLite, kills cause no overlap, no starvation and no loss of a lease by a living holder', async (t) => {
  const deployment = await launchDeployment('sqlite', 30_000)
  t.after(() => deployment.end())
  const faults = ['kill-holder', 'kill-waiter'] as const
  const history = await runTorture({ deployment, seed: 1, cycles: 3, faults, workloads: ['lease'] })
  const { verdict, violations, unfenced } = judge(history)
  assert.deepEqual([verdict, violations, unfenced.lost], ['pass', [], 0])
  assert.ok(history.holds.every(({ state }) => state !== 'lost'))
})

test('invalid options are usage errors', () => {
  for (const [line, message] of [
    ['--json', /either --launch KIND or --store URL/],
    ['--launch redis --store sqlite:x', /either/],
    ['--launch mongo', /--launch accepts sqlite, redis.* "mongo"/],
    ['--launch redis --cycles 0', /--cycles must be a whole number from 1/],
    ['--launch redis --duration 0s', /longer than 0/],
    ['--launch redis --ttl 1h', /200ms to 30s/],
    ['--launch redis --faults delay,', /--faults accepts/],
  ] as const)
    assert.throws(() => parseOptions(parse(TORTURE, line.split(' '))), { message, exitCode: 64 })
})

test('a missing server, an impossible fault and a wrong report path are explained before the run', async () => {
  for (const [line, expected, message] of [
    ['--launch redlock', 69, /redis-server or valkey-server was not found.*apt install redis-server/],
    ['--launch sqlite --faults restart', 64, /cannot inject restart: there is no server/],
    ['--launch sqlite --report missing/r.html', 64, /directory does not exist/],
  ] as const) {
    const { code, stderr } = await cli.run(['torture', ...line.split(' ')], { env: { PATH: cli.directory } })
    assert.equal(code, expected, stderr)
    assert.match(stderr, message)
    assert.match(stderr, ONE_LINE)
  }
})

test('other commands do not load the harness', () => {
  assert.doesNotMatch(readFileSync(MAIN, 'utf8'), /runTorture|uplot/)
})
