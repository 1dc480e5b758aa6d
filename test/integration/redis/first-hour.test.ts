/** The warnings about a new user's mistakes, with a real server, the CLI, the heartbeat thread and RxJS. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { cliFixture, eventually } from '../../support/cli/fixture.js'
import { runWork, TAKES_WORK } from '../../support/core/lazy-work.js'
import { consumerTool } from '../../support/host/packaging.js'
import { redisServer } from '../../support/servers/redis.js'

process.env.HOLDFAST_TTL_WARNINGS = '1'
const { defer, lastValueFrom } = createRequire(consumerTool('rxjs/package.json'))('rxjs')
const cli = cliFixture()
const redis = await redisServer({ password: 'right' })
after(() => redis.end())
const url = (password: string) => `redis://:${password}@127.0.0.1:${redis.port}?trust-restart=yes`
const YEARLY = '0 3 1 1 *'

async function open(t, password: string, options) {
  const warnings = []
  const leases = await connect(url(password), { ...options, onWarning: (warning) => warnings.push(warning) })
  t.after(() => leases.close().catch(() => {}))
  return { leases, messages: (code) => warnings.filter((each) => each.code === code).map(({ message }) => message) }
}

test('every method that takes work fails for an Observable, and does not subscribe', async () => {
  let subscriptions = 0
  const request = () => defer(async () => ++subscriptions)
  for (const method of Object.keys(TAKES_WORK)) {
    const { errors, outcomes } = await runWork(method, request)
    assert.match(String(errors[0]), /^TypeError: the work for "k.*an Observable.*lastValueFrom/, method)
    assert.ok(!outcomes.includes('succeeded'), method)
  }
  const { warnings, result } = await runWork('run', () => lastValueFrom(request()))
  assert.deepEqual([warnings, result], [[], 1])
})

describe('on a server', { concurrency: true }, () => {
  for (const thread of [{}, { heartbeat: 'thread' }]) {
    const suffix = thread.heartbeat ? ', with the heartbeat thread' : ''
    test(`a wrong password warns before the job is due${suffix}`, async (t) => {
      const { leases, messages } = await open(t, 'wrong', { ttlMs: 2_000, ...thread })
      schedule(leases, 'report', { cron: YEARLY }, () => {})
      const isNamed = (text) => /^No scheduled job can run.*password/.test(text)
      await eventually('the warning has come', () => messages('HOLDFAST_STORE_FAILING').some(isNamed))
    })

    test(`a TTL of 300 warns${suffix}`, async (t) => {
      const { leases, messages } = await open(t, 'right', { ttlMs: 300, ...thread })
      // Such a lease may well be lost.
      await leases.tryRun(`short${suffix}`, () => {}).catch(() => {})
      assert.equal(messages('HOLDFAST_SHORT_TTL').length, 1)
    })
  }

  test('holdfast cron warns of a wrong password before the job is due', async () => {
    const program = cli.start(['cron', '--store', url('wrong'), '--ttl', '2s', 'report', YEARLY, '--', 'true'])
    await program.waitForOutput(/No scheduled job can run.*password.*\[HOLDFAST_STORE_FAILING\]/)
  })

  test('the CLI, whose durations have units, does not warn of a short TTL', async () => {
    const args = ['run', '--store', url('right'), '--ttl', '900ms', 'cli', '--', 'true']
    const { stderr, code } = await cli.run(args, { env: { HOLDFAST_TTL_WARNINGS: '1' } })
    assert.notEqual(code, 64, stderr)
    assert.doesNotMatch(stderr, /HOLDFAST_SHORT_TTL/)
  })
})
