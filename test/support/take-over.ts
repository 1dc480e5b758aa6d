/** Measures how soon a waiter in another process acquires a SQLite lease after the holder gets SIGKILL. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { systemEnvironment } from '../../src/index.js'
import { firstOutput } from './child.js'
import { LeaseWorker } from './lease-workers.js'

const CLI = fileURLToPath(new URL('../../bundle/cli/main.js', import.meta.url))
const { host } = systemEnvironment()

/** A library user or `holdfast run`. */
export type HolderKind = 'library' | 'run'

/** Returns the milliseconds from the kill to the next acquisition. */
export async function takeOver(kind: HolderKind, ttlMs: number): Promise<number> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-take-over-'))
  const path = join(directory, 'leases.db')
  try {
    const holder = await startHolder(kind, path, ttlMs)
    const waiter = new LeaseWorker({ path, ttlMs })
    await waiter.waitFor('started')
    await sleep(150)
    const killedAt = host.now()
    await holder.kill()
    const { at } = await waiter.waitFor('held')
    await waiter.kill()
    return at - killedAt
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

interface Holder {
  kill(): Promise<void>
}

async function startHolder(kind: HolderKind, path: string, ttlMs: number): Promise<Holder> {
  if (kind === 'run') return startRun(path, ttlMs)
  const worker = new LeaseWorker({ path, ttlMs })
  await worker.waitFor('held')
  return { kill: () => worker.kill() }
}

/** Resolves once the command is running and its processes are recorded in the lease. */
async function startRun(path: string, ttlMs: number): Promise<Holder> {
  const args = [
    'run',
    '--store',
    `sqlite:${path}`,
    '--ttl',
    `${ttlMs}ms`,
    'key',
    '--',
    'sh',
    '-c',
    'echo up; exec sleep 600',
  ]
  const child = spawn(process.execPath, [CLI, ...args], { stdio: ['ignore', 'pipe', 'inherit'] })
  await firstOutput(child)
  return {
    async kill() {
      child.kill('SIGKILL')
      await once(child, 'exit')
    },
  }
}
