import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, CliFixture } from '../test/support/cli/fixture.js'
import { pidsOf, startMany } from '../test/support/cli/many-commands.js'
import { listHelpers } from '../test/support/cli/run-losses.js'
import { establishedRedis } from '../test/support/servers/redis.js'

export const summary = 'CPU and private memory with which holdfast cron supervises 100 and 500 commands: [seconds, 10]'

const GOAL = { cores: 0.2, megabytes: 150 }
const TICKS_PER_SECOND = 100

const read = (pid: number, file: string): string => readFileSync(`/proc/${pid}/${file}`, 'latin1')
const sum = (values: readonly unknown[]): number => values.map(Number).reduce((a, b) => a + b, 0)
const cpuTicks = (pid: number): number => sum(read(pid, 'stat').split(' ').slice(13, 15))
const privateBytes = (pid: number): number => 1024 * Number(/RssAnon:\s+(\d+)/.exec(read(pid, 'status'))?.[1])

async function measure(store: string, count: number, seconds: number): Promise<typeof GOAL> {
  const cli = new CliFixture()
  try {
    const { replica } = await startMany(cli, store, count, [], seconds + 300)
    await delay(3_000)
    const pids = [replica.pid, ...listHelpers(replica.pid).map(({ pid }) => pid)]
    const before = sum(pids.map(cpuTicks))
    await delay(seconds * 1_000)
    const cores = (sum(pids.map(cpuTicks)) - before) / TICKS_PER_SECOND / seconds
    const megabytes = sum(pids.map(privateBytes)) / 1e6
    if (!pidsOf(replica).every(alive)) throw new Error(`a command was killed:\n${replica.stderr().slice(-2_000)}`)
    console.log(`${count} commands: ${cores.toFixed(3)} cores, ${megabytes.toFixed(0)} MB in ${pids.length} processes`)
    return { cores, megabytes }
  } finally {
    cli.end()
  }
}

export async function run([seconds = '10']: readonly string[]): Promise<void> {
  const server = await establishedRedis()
  try {
    const store = `redis://127.0.0.1:${server.port}`
    const few = await measure(store, 100, Number(seconds))
    const many = await measure(store, 500, Number(seconds))
    const isMet = (['cores', 'megabytes'] as const).every(
      (cost) => few[cost] < GOAL[cost] && many[cost] <= 5 * few[cost],
    )
    const goal = `under ${GOAL.cores} cores and ${GOAL.megabytes} MB for 100, and at most 5 times the cost for 500`
    console.log(`goal: ${goal}; goal met: ${isMet ? 'yes' : 'no'}`)
    if (!isMet) process.exitCode = 1
  } finally {
    await server.end()
  }
}
