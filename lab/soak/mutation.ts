import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { ROOT } from '../../scripts/results/record.js'

export const summary = 'runs "npm run test:mutation", and records its result for the manual'

export async function run(args: readonly string[]): Promise<void> {
  const command = [join(ROOT, 'tools/mutation/run.mjs'), ...args]
  const { stdout, status } = spawnSync(process.execPath, command, { encoding: 'utf8', stdio: [0, 'pipe', 2] })
  console.log(stdout.trim())
  process.exitCode = status ?? 1
}
