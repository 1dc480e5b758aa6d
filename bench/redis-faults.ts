/**
 * Runs holdfast and other Redlock libraries through the faults of `holdfast torture`, on five Redis servers.
 *
 * The other libraries run as their READMEs show, with `using()` and with `RedlockMutex` and `isAcquired`, except that
 * redis-semaphore polls every 100 ms. The tuned variants use holdfast's renewal interval and per-server timeout, and no
 * offline queue. Tuned redlock extends its lock manually and checks `lock.expiration`.
 *
 * The harness's faults last until the holder has lost its lock, so a separate step measures short stalls. Each library
 * takes 30 locks at even intervals over one TTL. The traffic to all five servers is then held back for 1.2 s, and the
 * step counts the locks that are lost one TTL later.
 */
import { parseArgs } from 'node:util'
import { launchRedis } from '../lab/torture/deployments/redis.js'
import { FAULTS, type FaultName } from '../lab/torture/names.js'
import { judge, type Result } from '../lab/torture/result.js'
import { type RunOptions, runTorture } from '../lab/torture/run.js'
import { shutDown } from '../lab/torture/servers/process.js'
import { table } from '../scripts/results/table.js'
import { PEERS } from './faults/peers.js'
import { locksLostInStall, STALL_TTLS, STALLED_LOCKS } from './faults/stall.js'
import { installPeers } from './support/peers.js'

export const summary = '[--cycles 36] [--server-cycles 12] [--seed 1]: Redlock libraries under faults'

const TTL_MS = 3_000
const LIBRARIES = ['holdfast', ...Object.keys(PEERS)]
const PEER_TITLES = Object.keys(PEERS).map((name) => name.replace('-tuned', ', tuned'))
const PEER_WORKER = new URL('./faults/worker.js', import.meta.url)
const SERVER_FAULTS: readonly FaultName[] = ['restart', 'restart-empty', 'failover', 'clock-step']
const CLIENT_FAULTS = FAULTS.filter((fault) => !SERVER_FAULTS.includes(fault))
const FAULT_GROUPS: readonly (readonly FaultName[])[] = [
  ['kill-holder', 'kill-waiter', 'pause-waiter'],
  ['pause-holder'],
  ['block-holder'],
  ['partition', 'lose-requests', 'lose-replies'],
  ['delay'],
  ['restart', 'restart-empty', 'failover'],
  ['clock-step'],
]
const OPTIONS = {
  cycles: { type: 'string', default: '36' },
  'server-cycles': { type: 'string', default: '12' },
  seed: { type: 'string', default: '1' },
} as const

type Row = Result['faults'][number] & { readonly overlaps: number }

const MEASURES: Record<string, (row: Row) => string> = {
  'Lost updates without fencing (overlapping holds)': ({ unfenced, overlaps }) => `${unfenced.lost} (${overlaps})`,
  'Lost updates with fencing': ({ fenced }) => (fenced.acknowledged > 0 ? `${fenced.lost}` : '-'),
  'Median time from the fault to the next holder, ms': ({ failoverMs }) => `${failoverMs?.median ?? '-'}`,
  'Cycles that hit a holder/cycles': ({ holdersHit, cycles }) => `${holdersHit}/${cycles}`,
}

async function measure(library: string, options: Omit<RunOptions, 'deployment'>): Promise<Row[]> {
  if (options.signal?.aborted) return []
  const deployment = await launchRedis(TTL_MS, 5)
  const history = await runTorture({
    ...options,
    deployment,
    workloads: ['lease'],
    ...(library in PEERS && { worker: { program: PEER_WORKER, args: [library] } }),
    onCycle: ({ fault }, { cycles }) => console.error(`${library}: ${cycles.length + 1}/${options.cycles} ${fault}`),
  }).finally(deployment.end)
  const { faults, violations, outsideAssumptions, reason } = judge(history)
  const findings = [...violations, ...outsideAssumptions]
  if (reason) console.log(`${library} is inconclusive: ${reason}`)
  // Report what the tables omit.
  for (const { check, fault, message } of findings)
    if (check !== 'exclusion' || fault === null) console.log(`${library}, ${fault ?? 'before any fault'}: ${message}`)
  return faults.map((row) => ({
    ...row,
    overlaps: findings.filter(({ check, fault }) => check === 'exclusion' && fault === row.fault).length,
  }))
}

export async function run(args: readonly string[]): Promise<void> {
  const { values } = parseArgs({ args: [...args], options: OPTIONS })
  for (const [name, value] of Object.entries(values))
    if (!/^[1-9]\d*$/.test(value)) throw new Error(`--${name} must be a positive integer`)
  installPeers()
  // An interrupted run still prints its tables.
  const stop = new AbortController()
  process.on('SIGTERM', () => stop.abort())
  const common = { seed: Number(values.seed), signal: stop.signal }
  const stalled = await Promise.all(LIBRARIES.map((library) => locksLostInStall(library, TTL_MS)))
  // Server faults get their own run, because a mixed schedule rarely draws them.
  const results = await Promise.all(
    LIBRARIES.map(async (library) => [
      ...(await measure(library, { ...common, faults: SERVER_FAULTS, cycles: Number(values['server-cycles']) })),
      ...(await measure(library, { ...common, faults: CLIENT_FAULTS, cycles: Number(values.cycles) })),
    ]),
  ).finally(shutDown)

  for (const [title, format] of Object.entries(MEASURES)) {
    const cells = (fault: FaultName) =>
      results.map((rows) => rows.find((row) => row.fault === fault)).map((row) => (row ? format(row) : '-'))
    const rows = FAULTS.map((fault) => [fault, ...cells(fault)])
    console.log(`\n${title}\n\n${table(['Fault', ...LIBRARIES], rows)}`)
  }
  console.log(`\nLost updates\n\n${summarize(results)}`)
  console.log(`\nRecovery and its price\n\n${compareRecovery(results, stalled)}`)
  if (stop.signal.aborted) process.exitCode = 1
}

/** Returns the table that sums up the lost updates. `results` is in the order of `LIBRARIES`. */
function summarize(results: readonly Row[][]): string {
  const rows = [...FAULT_GROUPS, FAULTS].map((faults: readonly FaultName[]) => {
    const sum = (all: readonly Row[] | undefined, of: (row: Row) => number) =>
      `${all?.reduce((total, row) => total + (faults.includes(row.fault) ? of(row) : 0), 0)}`
    return [
      faults === FAULTS ? 'Total' : faults.join(', '),
      sum(results[0], ({ cycles }) => cycles),
      sum(results[0], ({ fenced }) => fenced.lost),
      ...results.map((all) => sum(all, ({ unfenced }) => unfenced.lost)),
    ]
  })
  return table(['Fault', 'Cycles', 'holdfast, fenced', 'holdfast, unfenced', ...PEER_TITLES], rows)
}

/** Returns the second table, which gives the overlaps beside each time to the next holder. */
function compareRecovery(results: readonly Row[][], stalled: readonly number[]): string {
  const faults: readonly FaultName[] = ['kill-holder', 'lose-replies', 'delay', 'restart-empty']
  const describe = (row: Row | undefined): string => {
    if (!row) return '-'
    const time = row.failoverMs ? `${(row.failoverMs.median / 1_000).toFixed(1)} s` : '-'
    return `${time} (${row.overlaps}/${row.cycles})`
  }
  const rows = faults.map((fault) => [fault, ...results.map((all) => describe(all.find((row) => row.fault === fault)))])
  const lost = [
    `Locks lost in a stall of ${(STALL_TTLS * TTL_MS) / 1_000} s`,
    ...stalled.map((n) => `${n}/${STALLED_LOCKS}`),
  ]
  return table(['Next holder (overlaps/faults)', 'holdfast', ...PEER_TITLES], [...rows, lost])
}
