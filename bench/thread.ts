import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import { redisServer } from '../test/support/servers/redis.js'
import { medianOf } from './support/median.js'

export const summary =
  'memory and time per lease with the standby thread and the heartbeat thread, on Redis: [ROUNDS, 5]'

const MODES = ['event-loop', 'standby-thread', 'thread'] as const
const GOAL = { addedMb: 20, addedMs: 1 }
const IN_A_ROW = 1_000
const CALLERS = 64
const CROWD = 256
const HELD = 10_000

const ROWS = {
  connectMs: 'connect() and the first run(), ms',
  idleMb: 'Resident memory a second later, MB',
  runMs: 'One run() at a time, median ms',
  perSecond: `run() per second, ${CALLERS} callers`,
  cpuUs: `CPU time per run(), ${CROWD} callers, µs`,
  heldKb: `Resident memory per lease with ${HELD} held, kB`,
}

/** Runs in a process of its own, so that the memory of one round does not count in the next. */
export async function measure(url: string, heartbeat: (typeof MODES)[number]): Promise<Record<string, number>> {
  const time = async (work: () => Promise<unknown>) => {
    const from = performance.now()
    await work()
    return performance.now() - from
  }
  const megabytes = () => process.memoryUsage.rss() / 1e6
  const opening = connect(url, { heartbeat: heartbeat === 'standby-thread' ? undefined : heartbeat, ttlMs: 30_000 })
  const connectMs = await time(async () => (await opening).run('first', () => {}))
  await using leases = await opening
  // The first lease does not wait for the standby thread, which is therefore still starting.
  await sleep(1_000)
  const idleMb = megabytes()
  const cycle = async (key: string, count: number) => {
    for (let done = 0; done < count; done++) await leases.run(key, () => {})
  }
  await cycle('warm', IN_A_ROW)
  const times: number[] = []
  while (times.length < IN_A_ROW) times.push(await time(() => cycle('alone', 1)))
  const runMs = medianOf(times).median
  const busyMs = await time(() => Promise.all(Array.from({ length: CALLERS }, (_, n) => cycle(`caller ${n}`, 200))))
  const crowd = () => Promise.all(Array.from({ length: CROWD }, (_, n) => cycle(`caller ${n}`, 200)))
  await crowd()
  const cpuBefore = process.cpuUsage()
  await crowd()
  const { user, system } = process.cpuUsage(cpuBefore)
  const cpuUs = (user + system) / (CROWD * 200)
  const beforeMb = megabytes()
  await using _group = await leases.acquireAll(Array.from({ length: HELD }, (_, n) => `held ${n}`))
  const heldKb = ((megabytes() - beforeMb) * 1_000) / HELD
  return { connectMs, idleMb, runMs, perSecond: (CALLERS * 200 * 1_000) / busyMs, cpuUs, heldKb }
}

export async function run([rounds = '5']: readonly string[]): Promise<void> {
  const redis = await redisServer()
  const url = `${redis.url()}?trust-restart=yes`
  const program = `import(process.argv[1]).then((bench) => bench.measure(...process.argv.slice(2)))
    .then((result) => console.log(JSON.stringify(result)))`
  const samples = MODES.map(() => [] as Record<string, number>[])
  try {
    for (let round = 0; round < Number(rounds); round++) {
      for (const [index, mode] of MODES.entries()) {
        const output = execFileSync(process.execPath, ['-e', program, import.meta.url, url, mode])
        samples[index]?.push(JSON.parse(String(output)))
      }
    }
  } finally {
    await redis.end()
  }
  const medians = (name: string) => samples.map((all) => medianOf(all.map((each) => each[name] ?? Number.NaN)).median)
  const rows = Object.entries(ROWS).map(([name, title]) => [title, ...medians(name).map(formatNumber)])
  console.log(table(['', ...MODES], rows))
  const [addedMb = 0, addedMs = 0] = ['idleMb', 'runMs'].map(medians).map(([plain = 0, , thread = 0]) => thread - plain)
  const isMet = addedMb <= GOAL.addedMb && addedMs <= GOAL.addedMs
  console.log(`\ngoal: the heartbeat thread adds at most ${GOAL.addedMb} MB, and ${GOAL.addedMs} ms per lease`)
  console.log(`it adds ${formatNumber(addedMb)} MB and ${formatNumber(addedMs)} ms; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
