/** Measures how soon a waiter takes over from a killed or unreachable holder on PostgreSQL or MySQL. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { systemEnvironment } from '../../../src/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { firstOutput } from '../processes/child.js'
import type { DatabaseConfig, Job } from './worker.js'
import { SessionWorker } from './workers.js'

const CLI = fileURLToPath(new URL('../../../bundle/cli/main.js', import.meta.url))
const { host } = systemEnvironment()

/** The connection settings of a test server. */
export interface Database {
  readonly kind: Job['kind']
  readonly config: DatabaseConfig
  /** The URL of the database, without parameters. */
  readonly url: string
}

/** Whether the holder uses the library or `holdfast run`. */
export type HolderKind = 'library' | 'run'

/** Longer than a worker is waited for, so a takeover cannot be the result of expiry. */
const LONG = { ttlMs: 120_000, options: { trustRestart: true, maxTtlMs: 120_000 } }

/** Milliseconds from each kill to the next holder. */
export async function measureTakeovers(database: Database, holderKind: HolderKind, kills: number): Promise<number[]> {
  const gaps: number[] = []
  for (let number = 0; number < kills; number++) {
    const { kind, config, url } = database
    const holder = holderKind === 'run' ? await startRun(url) : new SessionWorker({ kind, config, ...LONG })
    if (holder instanceof SessionWorker) await holder.waitFor('held')
    const waiter = new SessionWorker({ kind, config, ...LONG, reportsWaiting: true })
    await waiter.waitFor('waiting')
    // Vary the kill's position within the waiter's polling interval.
    await sleep(300 + (number * 100) / kills)
    const killedAt = host.now()
    await holder.kill()
    gaps.push((await waiter.waitFor('held')).at - killedAt)
    await waiter.kill()
  }
  return gaps
}

async function startRun(url: string): Promise<{ kill(): Promise<unknown> }> {
  const args = [
    'run',
    '--trust-restart',
    '--ttl',
    '120s',
    '--store',
    `${url}?locks=session&max-ttl=120s`,
    'k',
    '--',
    'sh',
    '-c',
    'echo up; exec sleep 600',
  ]
  const child = spawn(process.execPath, [CLI, ...args], { stdio: ['ignore', 'pipe', 'ignore'] })
  await firstOutput(child)
  const gone = once(child, 'exit')
  return {
    kill() {
      child.kill('SIGKILL')
      return gone
    },
  }
}

export interface CutOff {
  /** The time from the partition until the holder lost its lease. */
  readonly stoppedMs: number
  /** The time from the partition until the waiter acquired the key. */
  readonly nextMs: number
}

/** Cuts the holder off silently. Both instants are on the clock of this host. */
export async function cutOff({ kind, config: near }: Database, ttlMs: number): Promise<CutOff> {
  const proxy = await tcpProxy({ port: near.port })
  const config = { ...near, port: proxy.port }
  const holder = new SessionWorker({ kind, config, ttlMs, callTimeoutMs: ttlMs / 2 })
  let waiter: SessionWorker | undefined
  try {
    await holder.waitFor('held')
    waiter = new SessionWorker({ kind, config: near, ttlMs, callTimeoutMs: ttlMs / 2, reportsWaiting: true })
    await waiter.waitFor('waiting')
    await sleep(200 + Math.random() * 1_000)
    const cutAt = host.now()
    proxy.hole()
    const [stopped, next] = [await holder.waitFor('lost'), await waiter.waitFor('held')]
    return { stoppedMs: stopped.at - cutAt, nextMs: next.at - cutAt }
  } finally {
    await Promise.all([holder.kill(), waiter?.kill()])
    await proxy.close()
  }
}
