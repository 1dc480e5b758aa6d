/**
 * Measures the recovery from a silent failover, and takes about ten minutes. For each store and each length of outage,
 * it runs eight clients in one process, behind a relay. Their renewals are spread over one interval, so that the outage
 * meets them at different points. The relay closes the server's side of the old connections, and never answers those
 * that are opened during the outage. The server itself keeps running, so the times include no election. With
 * `--commit HASH`, the benchmark measures that commit's library instead.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { launchDeployment } from '../lab/torture/deployments/launch.js'
import { KINDS, type Kind } from '../lab/torture/names.js'
import { shutDown } from '../lab/torture/servers/process.js'
import { table } from '../scripts/results/table.js'
import { type Recovery, silentFailover } from '../test/support/checks/silent-failover.js'
import { storeName } from './support/store-names.js'

export const summary = 'leases kept and time to the next grant after a silent failover: [--commit HASH] [KIND...]'

const OUTAGES_S = [3, 5, 60]
const CLIENTS = 8
const ROUND_TRIP_MS = 60
const DEFAULT_TTL_MS = 10_000
/** The clients mostly wait, so several stores can run at once. They start apart, because a server's start is costly. */
const LANES = { count: 3, apartMs: 25_000 }
const NETWORK_KINDS: readonly Kind[] = KINDS.filter((kind) => kind !== 'sqlite')

const kept = (all: Recovery[]): string => `${all.filter(({ isKept }) => isKept).length}`

function nextGrant(all: Recovery[]): string {
  const ms = Math.max(...all.map(({ grantMs }) => grantMs))
  return Number.isFinite(ms) ? `${(ms / 1_000).toFixed(1)} s` : 'over 40 s'
}

async function measure(kind: Kind, sharesPool: boolean, root: string | undefined): Promise<string[]> {
  const deployment = await launchDeployment(kind, DEFAULT_TTL_MS, () => undefined)
  try {
    const trial = { urls: deployment.urls, clients: CLIENTS, roundTripMs: ROUND_TRIP_MS, sharesPool, root }
    const results: Recovery[][] = []
    for (const seconds of OUTAGES_S) results.push(await silentFailover({ ...trial, outageMs: seconds * 1_000 }))
    return [`${storeName(kind)}${sharesPool ? ', shared pool' : ''}`, ...results.map(kept), ...results.map(nextGrant)]
  } finally {
    await deployment.end()
  }
}

export async function run(args: string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args, allowPositionals: true, options: { commit: { type: 'string' } } })
  const unknown = positionals.find((name) => !NETWORK_KINDS.includes(name as Kind))
  if (unknown) throw new Error(`unknown kind ${JSON.stringify(unknown)}. Valid names: ${NETWORK_KINDS.join(', ')}`)
  // That module needs a driver which only the test setup installs.
  const root = values.commit && (await import('../test/compat/build-release.js')).buildRelease(values.commit)
  const setups = (positionals.length > 0 ? (positionals as Kind[]) : NETWORK_KINDS)
    .flatMap((kind) => (kind.endsWith('-table') ? [false, true] : [false]).map((sharesPool) => ({ kind, sharesPool })))
    .entries()
  const rows: string[][] = []
  const lane = async (_: unknown, index: number) => {
    await sleep(index * LANES.apartMs)
    for (const [row, { kind, sharesPool }] of setups) rows[row] = await measure(kind, sharesPool, root)
  }
  await Promise.all(Array.from({ length: LANES.count }, lane)).finally(shutDown)
  console.log(`Silent failovers of ${CLIENTS} clients with default settings, at a ${ROUND_TRIP_MS} ms round trip.`)
  console.log("A time is that of the slowest client, from the server's return to its next grant.\n")
  const columns = ['Leases kept', 'Next grant'].flatMap((what) =>
    OUTAGES_S.map((seconds) => `${what} after ${seconds} s`),
  )
  console.log(table(['Store', ...columns], rows))
}
