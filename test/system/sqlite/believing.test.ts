/**
 * Whole processes with the library, whose clocks do not agree: never two that believe at once, and a take-over when
 * the record has been watched for its TTL and lock delay, also by contenders that come and go.
 */

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { LeaseWorker, type WorkerOptions } from '../../support/lease-workers.js'
import { privileged } from '../../support/sqlite/hosts.js'
import { openRaw } from '../../support/sqlite/raw.js'

const TTL_MS = 3_000
const LOCK_DELAY_MS = 300
/** How long a contender observes an unchanged lease: 2% and 50 ms more than the TTL and lock delay. */
const OBSERVED_MS = (TTL_MS + LOCK_DELAY_MS) * 1.02 + 50

/** In a mount namespace with another file in the place of `path`. */
function withFile(folder: string, path: string, text: string): string[] {
  const fake = join(folder, 'fake')
  writeFileSync(fake, text)
  return ['unshare', '--mount', 'sh', '-ec', `mount --bind ${fake} ${path}; exec "$@"`, 'sh']
}

const WORLDS: Record<string, (folder: string) => string[]> = {
  'another boot id': (folder) =>
    withFile(folder, '/proc/sys/kernel/random/boot_id', '11111111-2222-3333-4444-555555555555\n'),
  'another time namespace': () => [
    'unshare',
    '--time',
    '--boottime',
    '50000',
    '--monotonic',
    '1000',
    '--fork',
    '--kill-child',
  ],
}

async function stage(
  world: string,
  scene: (start: (options?: Partial<WorkerOptions>) => LeaseWorker, through: string[], path: string) => Promise<void>,
) {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-believing-'))
  const workers: LeaseWorker[] = []
  const start = (options: Partial<WorkerOptions> = {}) => {
    const worker = new LeaseWorker({
      path: join(folder, 'leases.db'),
      ttlMs: TTL_MS,
      lockDelayMs: LOCK_DELAY_MS,
      ...options,
    })
    workers.push(worker)
    return worker
  }
  try {
    await scene(start, WORLDS[world]?.(folder) ?? [], join(folder, 'leases.db'))
  } finally {
    await Promise.all(workers.map((worker) => worker.kill()))
    rmSync(folder, { recursive: true, force: true })
  }
}

describe('a holder with another clock', { concurrency: true }, () => {
  for (const world of Object.keys(WORLDS)) {
    test(
      `${world}: contenders that come and go never get what is renewed, and take over what is not`,
      privileged,
      async () => {
        await stage(world, async (start, through) => {
          const holder = start({ through })
          await holder.hear('held')
          const here = start({ once: true })
          await here.hear('refused')
          assert.notEqual(holder.told[0]?.clock, here.told[0]?.clock, 'the worlds must differ, or this shows nothing')
          for (let i = 0; i < 4; i++) {
            const contender = start({ once: true })
            await contender.verdict()
            assert.equal(contender.told.at(-1)?.event, 'refused', JSON.stringify([holder.told, contender.told]))
            await sleep(TTL_MS / 2)
          }
          const askedAt = performance.now()
          const { held, remainingMs = 0 } = await holder.ask()
          assert.equal(held, true)

          await holder.kill()
          let firstRefusedAt = Number.POSITIVE_INFINITY
          for (;;) {
            const startedAt = performance.now()
            if ((await start({ once: true }).verdict()).event === 'held') break
            assert.ok(startedAt <= firstRefusedAt + OBSERVED_MS + 1, 'refused after the observation period')
            firstRefusedAt = Math.min(firstRefusedAt, performance.now())
            await sleep(TTL_MS / 4)
          }
          assert.ok(performance.now() >= askedAt + remainingMs + LOCK_DELAY_MS, 'granted before the lock delay ended')
        })
      },
    )

    test(`${world}: a holder that was stopped past its TTL does not believe when it goes on`, privileged, async () => {
      await stage(world, async (start, through, path) => {
        const holder = start({ through })
        const first = await holder.hear('held')
        const waiter = start()
        await waiter.hear('started')
        // A holder that is stopped inside a renewal would keep the file locked.
        const database = openRaw(path)
        database.exec('BEGIN IMMEDIATE')
        // The process itself, and not only the one that made its namespace.
        const tree = [holder.process.pid ?? 0, ...childrenOf(holder.process.pid ?? 0)]
        for (const pid of tree) process.kill(pid, 'SIGSTOP')
        database.close()
        const second = await waiter.hear('held')
        assert.ok(BigInt(second.fence ?? 0) > BigInt(first.fence ?? 0))
        for (const pid of tree) process.kill(pid, 'SIGCONT')
        assert.equal((await holder.ask()).held, false)
        assert.equal((await holder.hear('lost')).reason, 'expired')
        assert.equal((await waiter.ask()).held, true)
      })
    })
  }
})

function childrenOf(pid: number): number[] {
  const text = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
  return text.split(' ').filter(Boolean).map(Number)
}
