/** How the CLI reports and waits for the restart grace period. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { needsCommands, screen } from '../../support/cli/tmux.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const RUN = ['run', '--ttl', '6s']
const NOT_READY = /redis at \S+ is not ready to grant "k" for another [\d.]+s: .*not durable.*--trust-restart/

describe('a server that was restarted without its data', () => {
  let server: RedisServer
  const env = (maxTtl: string) => ({ HOLDFAST_STORE: `${server.url()}?max-ttl=${maxTtl}` })
  before(async () => {
    server = await redisServer()
    // Use the server once before the first restart.
    const { code, stderr } = await cli.run([...RUN, '--trust-restart', '--quiet', 'k', '--', 'true'], {
      env: env('30s'),
    })
    assert.equal(code, 0, stderr)
  })
  after(() => server.end())
  const restart = async () => {
    await server.kill()
    await server.start({ empty: true })
  }

  test('elect starts without the server, stops its command in an outage, and leads again', async () => {
    await server.kill()
    const command = `trap 'echo stopped; exit' TERM; echo "term $HOLDFAST_FENCE"; sleep 300 & wait`
    const options = ['--ttl', '5s', '--grace', '1.5s', '--restart-delay', '10ms', '--trust-restart']
    const leader = cli.start(['elect', ...options, 'elected', '-c', command], { env: env('30s') })
    await leader.waitForOutput(/is unavailable .*still trying/)
    await server.start({ empty: true })
    await leader.waitForOutput(/^term/)
    await server.kill()
    await leader.waitForOutput(/campaigning/)
    await server.start({ empty: true })
    const [, first = '', second = ''] = await leader.waitForOutput(/^term (\d+)\nstopped\nterm (\d+)\n/)
    assert.ok(BigInt(second) > BigInt(first))
    leader.process.kill('SIGTERM')
    assert.equal((await leader.ended).code, 0)
  })

  test('run reports the grace period, waits and acquires the key', async () => {
    const restartedAt = performance.now()
    await restart()
    const waiter = cli.start([...RUN, '--json-log', 'log', '--metrics-file', 'm.prom', 'k', '--', 'echo', 'ran'], {
      // Long enough that some of the grace period remains after a slow start.
      env: env('6s'),
    })
    await waiter.waitForOutput(/is not ready to grant "k" for another [1-9](?:\.\d)?s: .*; waiting\n/)
    const { code, stdout, stderr } = await waiter.ended
    const ranAfter = performance.now() - restartedAt
    assert.deepEqual([code, stdout], [0, 'ran\n'])
    assert.match(stderr, /\nholdfast: acquired "k" after [1-9](?:\.\d+)?s\n$/)
    assert.equal(stderr.match(/\n/g)?.length, 2, stderr)
    assert.ok(ranAfter > 6_000, `${ranAfter} ms`)
    const [first] = readFileSync(join(cli.directory, 'log'), 'utf8').split('\n')
    const { event, because, retryAfterMs } = JSON.parse(first ?? '') as Record<string, unknown>
    assert.deepEqual([event, because], ['waiting', 'not-ready'])
    assert.ok(Number(retryAfterMs) > 500 && Number(retryAfterMs) <= 7_000, `${retryAfterMs}`)
    const metrics = readFileSync(join(cli.directory, 'm.prom'), 'utf8')
    const attempts = /^holdfast_acquire_attempts_total\{[^}]*outcome="not-ready"[^}]*\} (\d+)$/m.exec(metrics)?.[1]
    assert.ok(Number(attempts) > 0, metrics)
    assert.match(metrics, /^holdfast_last_run_wait_seconds\{[^}]*\} [1-9]/m)
  })

  test('the reason is printed when the wait ends, even with --quiet and -E 0', async () => {
    await restart()
    for (const [options, code] of [
      [['-n'], 75],
      [['-n', '--quiet'], 75],
      [['--wait', '300ms', '--quiet'], 75],
      [['-n', '--quiet', '-E', '0'], 69],
    ] as const) {
      const result = await cli.run([...RUN, ...options, '--json-log', 'short', 'k', '--', 'touch', 'ran'], {
        env: env('30s'),
      })
      assert.equal(result.code, code, result.stderr)
      // A quiet wait starts with a warning, because it prints no progress.
      const warning = options[0] === '--wait' ? /^.*\[HOLDFAST_RESTART_GRACE\]\n/ : ''
      assert.match(result.stderr.replace(warning, ''), ONE_LINE)
      assert.match(result.stderr, /is not ready to grant "k" for another \d+(\.\d)?s: .*restart grace period/)
      const last = readFileSync(join(cli.directory, 'short'), 'utf8').trim().split('\n').at(-1) ?? ''
      assert.equal((JSON.parse(last) as { outcome: string }).outcome, 'not-ready')
    }
    const quiet = cli.start([...RUN, '--wait', '1s', 'k', '--', 'true'], { env: env('30s') })
    const { stderr } = await quiet.ended
    assert.match(stderr, NOT_READY)
    assert.match(stderr, /redis\.md#restart-grace-period/)
    assert.match(stderr, /; waiting up to 1s\n/)
  })

  test('--trust-restart skips the wait and states the risk', async () => {
    await restart()
    const args = [...RUN, '-n', '--trust-restart', 'k', '--', 'echo', 'ran']
    const { code, stdout, stderr } = await cli.run(args, { env: env('30s') })
    assert.deepEqual([code, stdout], [0, 'ran\n'])
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /--trust-restart skips the restart grace period: .*two holders/)
    // The option does not affect later runs.
    assert.equal((await cli.run([...RUN, '-n', 'k', '--', 'true'], { env: env('30s') })).code, 75)
  })

  test('the status line shows the remaining grace period', needsCommands('tmux'), async () => {
    await restart()
    const holdfast = `'${process.execPath}' '${MAIN}'`
    const command = `HOLDFAST_STORE='${env('20s').HOLDFAST_STORE}' ${holdfast} ${RUN.join(' ')} k -- true`
    const terminal = screen(cli, 'restart', `${command}; cat`, { columns: 200, rows: 24 })
    await terminal.sees(NOT_READY)
    await terminal.sees(/^holdfast: waiting [2-9]s for "k": the store is not ready, 1\ds to go$/m)
    terminal.press('C-c')
    await terminal.sees(/SIGINT interrupted the wait for "k" after /)
  })

  test('a restart kills a running command before the next holder starts', async () => {
    await server.kill()
    await server.start({ empty: true })
    const trusting = [...RUN, '--trust-restart', '--quiet', 'k', '--', 'sh', '-c', 'echo up $$; exec sleep 300']
    const holder = cli.start(trusting, { env: env('6s') })
    const [, pid] = await holder.waitForOutput(/up (\d+)\n/)
    const restartedAt = performance.now()
    await restart()
    // Fails if the first command is still alive.
    const waiter = cli.start([...RUN, 'k', '--', 'sh', '-c', `! kill -0 ${pid}`], { env: env('6s') })
    const lost = await holder.ended
    const next = await waiter.ended
    assert.equal(lost.code, 76, lost.stderr)
    assert.equal(next.code, 0, next.stderr)
    assert.ok(performance.now() - restartedAt > 6_000)
  })
})
