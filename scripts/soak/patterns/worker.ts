/** A worker process. It performs one task at a time, and reports each lease that it holds. */
import './wall-clock.js'
import { readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { createLeases, type Lease, LeaseError, type Leases } from '../../../src/index.js'
import { delay, now } from '../../../src/torture/time.js'
import { openWorkerStore } from '../../../src/torture/worker/holdfast-client.js'
import type { Instruction } from '../../../src/torture/worker/protocol.js'
import { redirectSockets } from '../../../src/torture/worker/redirect.js'
import { setWallClock } from './wall-clock.js'

export type Task =
  | { type: 'ready' }
  | { type: 'tick'; key: string; everyMs: number; wallMs: number; lateMs: number }
  | { type: 'transfer'; from: string; to: string; amount: number }

export type Report =
  | { type: 'began'; key: string; fence: bigint; slot: number | undefined; at: number }
  | { type: 'valid'; until: number }
  | { type: 'ended'; at: number }
  | { type: 'finished'; outcome: string }
  | { type: 'crashed'; message: string }

const SAMPLE_MS = 50
const JOB_MS = 20
const report = (event: Report) => process.send?.(event)
const reportCrash = (error: unknown) => report({ type: 'crashed', message: `${(error as Error).stack}` })

/** Reads the clock before the remaining time, so that a stall can only shorten the reported validity. */
async function hold(lease: Lease, ms: number, slot?: number): Promise<void> {
  const at = now()
  report({ type: 'began', key: lease.key, fence: lease.fence, slot, at })
  let reported = 0
  while (!lease.signal.aborted && now() < at + ms) {
    const until = now() + lease.remainingMs
    if (lease.held && until > reported + 1) {
      reported = until
      report({ type: 'valid', until })
    }
    await delay(Math.min(ms, SAMPLE_MS), lease.signal)
  }
  report({ type: 'ended', at: now() })
}

function codeOf(error: unknown): string {
  if (error instanceof LeaseError) return error.code
  throw error
}

async function perform(leases: Leases, task: Task): Promise<string> {
  switch (task.type) {
    case 'ready':
      setWallClock()
      return leases.run(`ready-${process.pid}`, () => 'ready')
    case 'tick': {
      const { key, everyMs, wallMs, lateMs } = task
      await delay(lateMs)
      setWallClock(wallMs)
      const result = await leases.once(key, { everyMs }, (lease) => hold(lease, JOB_MS, Math.floor(wallMs / everyMs)))
      return result.ran ? 'ran' : result.reason
    }
    case 'transfer':
      return leases.runAll([basename(task.from), basename(task.to)], async (group) => {
        const from = Number(readFileSync(task.from, 'utf8'))
        const to = Number(readFileSync(task.to, 'utf8'))
        await delay(JOB_MS)
        group.assertHeld()
        writeFileSync(task.from, `${from - task.amount}`)
        writeFileSync(task.to, `${to + task.amount}`)
        return 'moved'
      })
  }
}

let opened: Promise<Leases>
process.on('disconnect', () => process.exit()).on('uncaughtException', reportCrash)
process.on('message', async (message: Task | Extract<Instruction, { type: 'start' }>) => {
  if (message.type === 'start') {
    const { urls, ...options } = message.config
    redirectSockets(message.proxyPort)
    const callTimeoutMs = Math.floor(options.ttlMs / 2)
    opened = openWorkerStore(message.config).then((store) => createLeases(store, { ...options, callTimeoutMs }))
  } else report({ type: 'finished', outcome: await perform(await opened, message).catch(codeOf) })
})
