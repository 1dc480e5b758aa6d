import { contendAtExpiry, contendOnNewFile } from '../../test/support/sqlite/scenarios.js'

export const summary =
  'SQLite contention: 20 processes on a new file, then 16 at expiry (about 15 minutes): [ROUNDS, 1000]'

export async function run([rounds = '1000']: readonly string[]): Promise<void> {
  for (const [mode, cycles] of [
    ['wal', 500],
    ['delete', 100],
  ] as const) {
    const tookMs = await contendOnNewFile(20, cycles, mode, true)
    console.log(`20 processes x ${cycles} cycles, ${mode} mode, one reader: passed in ${(tookMs / 1000).toFixed(1)} s`)
  }
  await contendAtExpiry(16, Number(rounds))
  console.log(`16 processes at expiry, ${rounds} rounds: no early or duplicate grants`)
}
