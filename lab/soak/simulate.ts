import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { ROOT } from '../../scripts/results/record.js'

export const summary = '[--seeds N]: runs "holdfast simulate", and records its result for the manual'

export async function run(args: readonly string[]): Promise<void> {
  const command = [join(ROOT, 'dist/bundle/cli/main.js'), 'simulate', ...args]
  const { stdout, status } = spawnSync(process.execPath, command, { encoding: 'utf8', stdio: [0, 'pipe', 2] })
  console.log(['```text', stdout.trimEnd(), '```'].join('\n'))
  process.exitCode = status ?? 1
}
