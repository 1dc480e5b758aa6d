/**
 * Uses new keys at a steady rate, and checks that the number of entries on the server levels off.
 *
 * MongoDB and DynamoDB need the whole machine, and Kubernetes needs more time, so they have separate results.
 *
 * One process uses 100 new keys a second, or 20 on Kubernetes. It takes turns between `run()`, `once()` and `once()`
 * without history, with a `retainMs` of 2 s. Each second, the test asks the server how many entries it holds. The first
 * third of the run fills the store. A store fails if the mean of the last third exceeds that of the second by more than
 * 0.15 entries per key.
 *
 * Some waits are shortened or cannot be observed:
 *
 * - Kubernetes and MongoDB keep an unused entry for an hour. The test subtracts that hour from the deletion time in
 *   each write.
 * - Kubernetes has `prunePlainNames` set. It prunes once a minute, as by default, so it needs `--seconds 360`. MongoDB
 *   needs 45.
 * - MongoDB looks for expired documents every second, and ZooKeeper for empty containers every 2 s, instead of once a
 *   minute. ZooKeeper's limit of 10,000 deletions a minute is unchanged.
 * - dynalite deletes nothing, so the test checks that every item's `deleteAfter` is an hour after its use.
 *
 * The counts leave out space that a server reclaims later, such as etcd's old revisions and PostgreSQL's dead rows. The
 * quorum has three members, and its count is their sum.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { keepTemporaryFilesInMemory } from '../../scripts/test/temporary-files.js'
import type { Leases } from '../../src/index.js'
import { KINDS, type Kind } from '../torture/names.js'
import { RETAIN_MS, SITES, type Site } from './growth/sites.js'
import { inParallel, markdown, select } from './torture/runs.js'

export const summary = '[KIND…] [--seconds 60] [--rate N] [--jobs 1]: what each store keeps levels off under new keys'

const OPTIONS = {
  seconds: { type: 'string', default: '60' },
  /** New keys a second. Default 100, but 20 on Kubernetes. */
  rate: { type: 'string' },
  /** Each store needs up to a whole core. */
  jobs: { type: 'string', default: '1' },
} as const
/** The rise that counts as noise, in entries per key. An entry left by one of the three kinds of call gives 0.33. */
const MAX_RISE = 0.15
/** A run that falls further behind its rate proves too little. */
const MIN_SHARE_OF_RATE = 0.9
const MAX_IN_FLIGHT = 200
const SAMPLE_MS = 1_000

const once = (history: boolean) => async (leases: Leases, key: string) =>
  assert.ok(
    (await leases.once(key, { slot: 'paid', retainMs: RETAIN_MS, history }, () => {})).ran,
    `${key} did not run`,
  )
const CALLS = [(leases: Leases, key: string) => leases.run(key, { waitMs: 30_000 }, () => {}), once(true), once(false)]

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  if (!(Number(values.seconds) >= 30)) throw new Error('--seconds must be at least 30')
  if (!/^[1-9]\d*$/.test(values.rate ?? '1')) throw new Error('--rate must be a positive integer')
  keepTemporaryFilesInMemory()
  const kinds = select(KINDS, positionals)
  const rows = new Map<Kind, unknown[]>()
  await inParallel(kinds, values.jobs, async (kind) => {
    const site = await SITES[kind]()
    const rate = Number(values.rate ?? site.keysPerSecond ?? 100)
    const row = await measure(kind, site, rate, Number(values.seconds) * 1_000)
      .catch((error) => ['-', '-', '-', '-', `**${error.message}**`])
      .finally(() => site.end())
    if (String(row.at(-1)).startsWith('**')) process.exitCode = 1
    rows.set(kind, [kind, site.unit, ...row])
    console.error(rows.get(kind)?.join(', '))
  })
  const heads = ['Store', 'Entries', 'Keys', 'Per second', 'Mean in each third', 'Rise per key', 'Result']
  console.log(
    markdown(
      heads,
      kinds.map((kind) => rows.get(kind) ?? [kind]),
    ),
  )
}

/** The first third fills the store. The other two are compared, and each covers whole rounds of pruning. */
async function measure(kind: Kind, site: Site, keysPerSecond: number, durationMs: number): Promise<unknown[]> {
  const { cycleMs = SAMPLE_MS } = site
  const keysPerThird = (Math.ceil(durationMs / 3 / cycleMs) * cycleMs * keysPerSecond) / 1_000
  const onWarning = ({ code, message }) => console.error(`${kind}: ${message} [${code}]`)
  await using leases = await site.open({ ttlMs: 15_000, onWarning })
  await leases.run('first', () => {})

  const startedAt = Date.now()
  const samples: number[][] = [[], [], []]
  const calls = new Set<Promise<unknown>>()
  const errors: unknown[] = []
  const track = (work: Promise<unknown>) => {
    const call = work.catch((error) => errors.push(error)).finally(() => calls.delete(call))
    calls.add(call)
  }
  for (let index = 0; index < 3 * keysPerThird && errors.length === 0; index++) {
    const earlyMs = startedAt + (index * 1_000) / keysPerSecond - Date.now()
    if (earlyMs > 0) await sleep(earlyMs)
    while (calls.size >= MAX_IN_FLIGHT) await Promise.race(calls)
    track(CALLS[index % CALLS.length](leases, `order-${index}`))
    if (index % ((keysPerSecond * SAMPLE_MS) / 1_000) === 0)
      track(site.count().then((count) => samples[Math.floor(index / keysPerThird)].push(count)))
  }
  await Promise.all(calls)
  if (errors.length > 0) throw errors[0]

  const rate = (3 * keysPerThird * 1_000) / (Date.now() - startedAt)
  const load = [(3 * keysPerThird).toLocaleString('en-US'), Math.round(rate)]
  const unlessSlow = (result: string) =>
    rate >= MIN_SHARE_OF_RATE * keysPerSecond ? result : `**${result}, but the machine was too slow**`
  if (site.assertExpiry) {
    await site.assertExpiry(startedAt)
    return [...load, '-', '-', 'all expire']
  }
  const means = samples.map((counts) => counts.reduce((sum, count) => sum + count) / counts.length)
  assert.ok(means[1] >= keysPerSecond / 3, `a mean count of ${means[1]} cannot include the records`)
  const rise = (means[2] - means[1]) / keysPerThird
  return [
    ...load,
    means.map(Math.round).join(', '),
    (Math.round(rise * 100) / 100).toFixed(2),
    rise > MAX_RISE ? '**grows**' : unlessSlow('level'),
  ]
}
