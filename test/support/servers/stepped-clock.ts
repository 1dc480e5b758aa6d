/** Lets a test step a server's wall clock, by compiling and preloading `clock-shim.c`. */
import { execFileSync } from 'node:child_process'
import { closeSync, openSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { SteppedClock } from '../../../lab/torture/servers/clock.js'

const SOURCE = fileURLToPath(new URL('../../../../test/support/servers/clock-shim.c', import.meta.url))

export function steppedClock(directory: string): SteppedClock {
  const shim = join(directory, 'clock-shim.so')
  const file = join(directory, 'clock-offset')
  execFileSync('cc', ['-shared', '-fPIC', '-O2', '-o', shim, SOURCE])
  const fd = openSync(file, 'w+')
  let offsetMs = 0
  const write = () => {
    const bytes = Buffer.alloc(8)
    bytes.writeBigInt64LE(BigInt(Math.round(offsetMs * 1e6)))
    writeSync(fd, bytes, 0, 8, 0)
  }
  write()
  return {
    env: { LD_PRELOAD: shim, CLOCK_SHIM_FILE: file },
    step(ms) {
      offsetMs += ms
      write()
    },
    close: () => closeSync(fd),
  }
}
