/** `holdfast run --retry`, when the store goes away just before the command succeeds. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { redisServer } from '../../support/servers/redis.js'

const server = await redisServer()
after(() => server.end())
const storeOn = (port: number) => `--store=redis://127.0.0.1:${port}?trust-restart=yes`
const runOn = (port: number) => ['run', storeOn(port), '--slot=a', '--retry']

function afterTheWork(name: string, flags: string[], body) {
  isolatedTest(name, async (cli) => {
    const proxy = await tcpProxy({ port: server.port })
    try {
      const args = [...runOn(proxy.port), '--json-log=log', ...flags, name, '-c', 'echo up; cat']
      const holder = cli.start(args, { stdin: 'open' })
      await holder.waitForOutput(/^up/m)
      proxy.refuse()
      proxy.cut()
      holder.process.stdin.end()
      await holder.waitForOutput(/the command succeeded, and holdfast keeps trying to record that/)
      const runAgain = () => cli.run([...runOn(server.port), name, '--', 'true'])
      const outcome = () => JSON.parse(readFileSync(join(cli.directory, 'log'), 'utf8').trim().split('\n').at(-1))
      const history = async () => (await cli.run(['history', storeOn(server.port), name])).stdout
      await body({ holder, proxy, runAgain, outcome, history })
    } finally {
      await proxy.close()
    }
  })
}

describe('the record of a success', { concurrency: true }, () => {
  afterTheWork('is written when the store is back, even after TERM', ['--ttl=20s'], async (run) => {
    run.holder.process.kill('SIGTERM')
    await delay(1_000)
    run.proxy.heal()
    const { code, stderr } = await run.holder.ended
    assert.equal(code, 0, stderr)
    assert.equal((await run.runAgain()).code, 75)
  })

  afterTheWork('reaches the history too after a long outage', ['--ttl=30s'], async (run) => {
    await delay(12_000)
    run.proxy.heal()
    assert.equal(await run.holder.exited, 0)
    assert.match(await run.history(), /succeeded/)
  })

  afterTheWork('fails with 69, and not as a loss, if the store stays down', [], async ({ holder, outcome }) => {
    const { code, stderr } = await holder.ended
    assert.equal(code, 69, stderr)
    assert.match(stderr, /may run again because its slot was not recorded/)
    assert.equal(outcome().outcome, 'unavailable')
  })

  afterTheWork('is given up on INT', ['--ttl=20s'], async ({ holder }) => {
    holder.process.kill('SIGINT')
    const { code, stderr } = await holder.ended
    assert.equal(code, 69, stderr)
    assert.match(stderr, /did not confirm the release/, 'the lease had not expired yet')
  })
})
