import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { launchDeployment } from '../lab/torture/deployments/launch.js'
import { KINDS, type Kind } from '../lab/torture/names.js'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import { DEFAULTS } from '../src/index.js'
import type { BurstResult } from './support/burst-worker.js'

export const summary = '10,000 keys at once and 10,000 waiters for one key, from a cold start: [kind…, all]'

const WORKER = fileURLToPath(new URL('./support/burst-worker.js', import.meta.url))
/** These stores send a request for every renewal, so they cannot hold thousands of keys. */
const UNBATCHED = { keys: 200, waiters: 1_000 }
const SIZES: Partial<Record<Kind, typeof UNBATCHED>> = {
  redis: { keys: 100_000, waiters: 10_000 },
  kubernetes: UNBATCHED,
  mongodb: UNBATCHED,
  dynamodb: UNBATCHED,
}

export async function run(kinds: readonly string[]): Promise<void> {
  const unknown = kinds.find((kind) => !KINDS.includes(kind as Kind))
  if (unknown) throw new Error(`unknown kind ${JSON.stringify(unknown)}. Valid kinds: ${KINDS.join(', ')}`)
  const rows: string[][] = []
  for (const kind of kinds.length > 0 ? kinds : KINDS) {
    // Use the real clock: libfaketime makes Redis many times slower.
    const { urls, end } = await launchDeployment(kind as Kind, DEFAULTS.ttlMs, () => undefined)
    try {
      // Wait for the restart grace period.
      await using leases = await connect(urls.length > 1 ? urls : urls[0], { onWarning() {} })
      await leases.run('ready', () => {})
      for (const [shape, count] of Object.entries(SIZES[kind as Kind] ?? { keys: 10_000, waiters: 10_000 }))
        rows.push(await measure(kind, shape, count, urls))
    } catch (error) {
      console.error(`${kind} failed: ${error}`)
      process.exitCode = 1
    } finally {
      await end()
    }
  }
  console.log(table(['Store', 'Burst', 'Served in (s)', 'Client CPU (s)', 'CPU × a tenth', 'Peak MB'], rows))
}

/** Compares a burst with one of a tenth of its size. The worker fails if a call is rejected or a lease is lost. */
async function measure(kind: string, shape: string, count: number, urls: readonly string[]): Promise<string[]> {
  const burst = async (size: number): Promise<BurstResult> =>
    JSON.parse((await promisify(execFile)(process.execPath, [WORKER, shape, String(size), ...urls])).stdout)
  const tenth = await burst(count / 10)
  const { seconds, cpuSeconds, peakMb } = await burst(count)
  const figures = [seconds, cpuSeconds, cpuSeconds / tenth.cpuSeconds, peakMb].map(formatNumber)
  const row = [kind, `${formatNumber(count)} ${shape}`, ...figures]
  console.error(row.join('  '))
  return row
}
