import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { parseOptions } from '../../../lab/cli/torture/options.js'
import { TORTURE } from '../../../lab/cli/torture/spec.js'
import { existingDeployment } from '../../../lab/torture/deployments/existing.js'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import { defaultFaults, unavailableFaults } from '../../../lab/torture/faults.js'
import { ALL_FAULTS, isReplicationFault } from '../../../lab/torture/names.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'
import { parse } from '../../../src/cli/parser/args.js'
import { resolveTarget } from '../../../src/cli/stores/target.js'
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
    ['--launch mongo', /--launch must be one of sqlite, redis.* "mongo"/],
    ['--launch redis --cycles 0', /--cycles must be an integer from 1/],
    ['--launch redis --duration 0s', /longer than 0/],
    ['--launch redis --ttl 1h', /200ms to 30s/],
    ['--launch redis --faults delay,', /--faults must be one of/],
    ['--launch redis --faults none,delay --workload service', /--faults none cannot be combined/],
    ['--launch redis --faults none', /needs --workload service/],
    ['--launch redis --faults none --workload service --cycles 2', /use --duration/],
    ['--launch redis --workload web', /--workload must be one of .*service/],
    ['--launch redis --workloads lease,service', /cannot be combined/],
    ['--launch redis --workload service --workloads lease', /either --workload or --workloads/],
    ['--launch redis --heartbeat yes', /--heartbeat must be one of event-loop, standby-thread, thread/],
    ['--launch postgres --replication sync', /--replication needs --faults with one of isolate-primary/],
    ['--launch postgres --faults isolate-primary --replication on', /--replication must be one of async, sync/],
    ['--launch etcd --faults isolate-primary --replication async', /always waits for a majority/],
    ['--launch redis --latency 1ms,2ms', /one for each of the 3 workers/],
    ['--launch redis --latency 1s', /at most 500ms/],
    ['--launch redis --latency 60ms --ttl 1s', /--ttl must be at least 1s200ms/],
    ['--launch sqlite --latency 60ms', /needs a network store/],
    ['--store sqlite:x --latency 60ms', /needs a network store/],
  ] as const)
    assert.throws(() => parseOptions(parse(TORTURE, line.split(' '))), { message, exitCode: 64 })
})

test('the default TTL follows the workload and the latency', () => {
  const read = (line: string) => {
    const { ttlMs, latencyMs, isService } = parseOptions(parse(TORTURE, `--launch redis ${line}`.split(' ')))
    return [ttlMs, latencyMs, isService]
  }
  assert.deepEqual(read('--workload once'), [undefined, undefined, false])
  assert.deepEqual(read('--latency 100ms'), [5_000, [100, 100, 100], false])
  assert.deepEqual(read('--workload service --latency 2ms,30ms,80ms'), [10_000, [2, 30, 80], true])
  assert.deepEqual(read('--workloads service --ttl 2s'), [2_000, undefined, true])
})

test('faults between servers run only when they are named', () => {
  const modeOf = (line: string) => parseOptions(parse(TORTURE, line.split(' '))).replication
  assert.deepEqual([...defaultFaults(false), ...defaultFaults(true)].filter(isReplicationFault), [])
  assert.equal(modeOf('--launch postgres --faults failover'), undefined)
  assert.equal(modeOf('--launch postgres --faults failover,stalled-replica'), 'async')
  assert.equal(modeOf('--launch etcd --faults isolate-primary'), 'sync')
})

test("no fault changes a user's own server", () => {
  const deployment = existingDeployment(resolveTarget(parse(TORTURE, ['--store', 'postgres://localhost/app'])).members)
  assert.deepEqual(Object.keys(unavailableFaults(deployment, ALL_FAULTS)), [
    ...['restart', 'restart-empty', 'failover', 'clock-step'],
    ...['minority-down', 'open-transaction', 'read-only'],
    ...['isolate-primary', 'lagging-replica', 'stalled-replica'],
    'reshard',
  ])
})

test('a missing server, an impossible fault and a wrong report path are explained before the run', async () => {
  for (const [line, expected, message] of [
    ['--launch redlock', 69, /redis-server or valkey-server was not found.*apt install redis-server/],
    ['--launch sqlite --faults restart', 64, /cannot inject restart: there is no server/],
    ['--launch redis --latency 60', 64, /--latency must be a duration with a unit/],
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
