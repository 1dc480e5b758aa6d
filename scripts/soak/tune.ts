import assert from 'node:assert/strict'
import type { TuneReport } from '../../src/cli/tune/report.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { CliFixture } from '../../test/support/cli/fixture.js'
import { establishedRedis } from '../../test/support/servers/redis.js'

export const summary = 'checks the recommendations of holdfast tune for a slow network and for a program that blocks'

const BLOCK = 'Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 8000)'
const HOLDER = `
  const { connect } = await import(${JSON.stringify(new URL('../../src/connect/index.js', import.meta.url))})
  const leases = await connect(process.argv[1], { ttlMs: Number(process.argv[2]) })
  await leases.run(process.argv[2], async (lease) => {
    for (const idleMs of [3000, 1, 1, 1, 500, 7000]) {
      await new Promise((resolve) => setTimeout(resolve, idleMs))
      ${BLOCK}
      lease.assertHeld()
    }
  }).catch((error) => console.log(error.message))
  await leases.close()`

export async function run(): Promise<void> {
  const cli = new CliFixture()
  const redis = await establishedRedis()
  const proxy = await tcpProxy({ port: redis.port })
  const tune = async (url: string, ...args: string[]) => {
    const { code, stdout, stderr } = await cli.run(['tune', '--json', '--store', url, ...args])
    assert.equal(code, 0, stderr)
    const { heartbeat, pauses, recommended } = JSON.parse(stdout) as TuneReport
    console.log(JSON.stringify({ p99Ms: heartbeat.p99Ms, pauses, recommended }))
    return recommended
  }
  const tuneWithDelay = (replies: number) => {
    proxy.delay({ replies })
    return tune(`redis://127.0.0.1:${proxy.port}`)
  }
  const hold = (ttlMs: number) => {
    const args = ['--input-type=module', '-e', HOLDER, redis.url(), String(ttlMs)]
    return cli.spawn(process.execPath, args, { env: { HOLDFAST_TTL_WARNINGS: undefined } }).ended
  }
  try {
    const [fast, slow] = [await tuneWithDelay(20), await tuneWithDelay(500)]
    assert.ok(slow.ttlMs > fast.ttlMs && slow.minimumTtlMs >= 5_000)
    const blocked = await tune(redis.url(), '--', process.execPath, '-e', `setInterval(() => ${BLOCK}, 3000)`)
    assert.equal(blocked.limitedBy, 'pause')
    const [tuned, control] = await Promise.all([hold(blocked.ttlMs), hold(10_000)])
    console.log(`with the default TTL: ${control.stdout}${control.stderr}`)
    assert.match(control.stdout, /blocked or paused for about 8\d{3} ms/)
    assert.deepEqual([tuned.code, tuned.stdout, tuned.stderr], [0, '', ''])
    console.log('with the recommended TTL: no loss and no warning')
  } finally {
    cli.end()
    await proxy.close()
    await redis.end()
  }
}
