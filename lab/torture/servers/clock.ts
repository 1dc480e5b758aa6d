/** Steps the wall clock of a launched server with libfaketime. The machine's clock is never changed. */
import { spawnSync } from 'node:child_process'
import { chmodSync, existsSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Command, remove, temporaryDirectory } from './process.js'
import { inEachEntry } from './programs.js'

export interface SteppedClock {
  /** The environment variables with which to start the server. */
  readonly env: Readonly<Record<string, string>>
  /** Moves the wall clock by `ms`, which may be negative. Steps accumulate. */
  step(ms: number): void
  close(): void
}

/** Wraps a command so that the clock applies to it, but not to the programs that start it. */
export function withClock(clock: SteppedClock | undefined, program: string, args: readonly string[]): Command {
  if (!clock) return [program, [...args]]
  return ['env', [...Object.entries(clock.env).map(([name, value]) => `${name}=${value}`), program, ...args]]
}

const LIBRARY = 'faketime/libfaketimeMT.so.1'

/** Returns `undefined` if libfaketime is not installed or `program` cannot run with it. */
export function faketimeClock(program: string): SteppedClock | undefined {
  const candidates = ['/usr/lib', '/usr/lib64', '/usr/local/lib'].map((directory) => join(directory, LIBRARY))
  const library = [...candidates, ...inEachEntry('/usr/lib', LIBRARY)].find(existsSync)
  if (!library) return undefined
  const directory = temporaryDirectory('clock')
  chmodSync(directory, 0o755)
  const file = join(directory, 'offset')
  let offsetMs = 0
  const clock: SteppedClock = {
    env: {
      // libfaketime deadlocks with jemalloc, so the C library's allocator must take precedence.
      LD_PRELOAD: `${library}:libc.so.6`,
      FAKETIME_TIMESTAMP_FILE: file,
      FAKETIME_NO_CACHE: '1',
      FAKETIME_FORCE_MONOTONIC_FIX: '0',
      DONT_FAKE_MONOTONIC: '1',
      NO_FAKE_STAT: '1',
    },
    step(ms) {
      offsetMs += ms
      writeFileSync(`${file}.next`, `${offsetMs < 0 ? '' : '+'}${offsetMs / 1_000}\n`)
      chmodSync(`${file}.next`, 0o644)
      renameSync(`${file}.next`, file)
    },
    close: () => remove(directory),
  }
  clock.step(0)
  const { status } = spawnSync(...withClock(clock, program, ['--version']), { timeout: 20_000, killSignal: 'SIGKILL' })
  if (status === 0) return clock
  clock.close()
  return undefined
}
