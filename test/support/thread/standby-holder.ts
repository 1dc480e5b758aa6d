/**
 * Holds one key on several stores through `connect()`, and does synchronous work under all those leases at once. It
 * reports on stdout, which can be written during a block.
 */
import { execSync } from 'node:child_process'
import { existsSync, writeSync } from 'node:fs'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import type { Lease, Leases } from '../../../src/index.js'

const { targets, key, options, call, work, endFile } = JSON.parse(process.argv[2] as string)
const { ttlMs = 10_000 } = options
const say = (message: object) => writeSync(1, `${JSON.stringify(message)}\n`)
// `workers.ts` has these too, but importing it changes how threads start.
const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
const hostMs = () => Number(process.hrtime.bigint() / 1_000n) / 1_000

const holders: { name: string; leases: Leases; lease?: Lease; lastHeldAt: number; outcome?: string }[] = []
for (const { name, urls } of targets) {
  const onWarning = ({ code, message }) => code === 'HOLDFAST_LONG_PAUSE' && say({ name, warning: message })
  const leases = await connect(urls, { ...options, namespace: name, waitForStore: true, onWarning })
  await leases.run(`warm ${key}`, { waitMs: 60_000 }, () => {}).catch(() => {})
  holders.push({ name, leases, lastHeldAt: 0 })
}

function look(): void {
  const now = hostMs()
  for (const holder of holders) if (holder.lease?.held) holder.lastHeldAt = now
}

const WORK = {
  wait: () => sleep(1.4 * ttlMs),
  block: () => block(1.4 * ttlMs),
  'short block': () => block(0.42 * ttlMs),
  command: () => execSync('sleep 14'),
  async 'block, then wait'() {
    block(1.2 * ttlMs)
    await sleep(1.2 * ttlMs)
  },
  async 'blocks in a row'() {
    for (let round = 0; round < 3; round++) {
      block(1.1 * ttlMs)
      await setImmediate()
    }
  },
  loop() {
    for (; !existsSync(endFile); block(20)) look()
  },
  'loop without checks'() {
    while (!existsSync(endFile)) block(20)
  },
}

async function holdFrom(index: number): Promise<void> {
  const holder = holders[index]
  if (!holder) {
    say({ beganAt: hostMs() })
    await WORK[work]()
    return look()
  }
  const hold = (lease: Lease) => {
    holder.lease = lease
    return holdFrom(index + 1)
  }
  const { leases } = holder
  holder.outcome = await (call?.slot ? leases.once(key, call, hold) : leases.run(key, call ?? {}, hold)).then(
    () => 'kept',
    (error) => error.reason ?? error.message,
  )
}

await holdFrom(0)
say({ results: holders.map(({ name, lastHeldAt, outcome }) => ({ name, lastHeldAt, outcome })) })
await Promise.all(holders.map(({ leases }) => leases.close()))
