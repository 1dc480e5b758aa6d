/** Gives jobs the records that holdfast leaves after many runs, without waiting for those runs. */

import { virtualEnvironment } from '../../lab/simulation/index.js'
import { connect } from '../../src/connect/index.js'
import { createLeases, type KeyRecord, type Leases, type Store } from '../../src/index.js'
import { MAX_RECENT_RUNS } from '../../src/jobs/archive/format.js'
import { MAX_RUNS } from '../../src/jobs/history/record.js'
import { Calendar } from '../../src/jobs/schedule/calendar.js'
import { schedule } from '../../src/jobs/schedule/index.js'
import { JOBS } from '../../src/jobs/shared.js'
import { CAPACITY } from '../../src/jobs/slot-record.js'
import { memoryStore } from '../../src/stores/memory.js'

const MODEL = 'model-job'
/** Every fifth run writes the archive. The jobs differ in age, so that each minute has its share of those writes. */
const AGES = [110, 111, 112, 113, 114]
const AT_ONCE = 32

/** Runs a schedule in virtual time, up to its latest planned time. Returns its records by name. */
async function recordsAfter(runs: number, cron: string): Promise<Map<string, KeyRecord>> {
  const calendar = Calendar.of(cron, 'UTC', Date.now())
  const latest = calendar.latest(Date.now())
  const startMs = latest - runs * (calendar.next(latest) - latest) + 1
  const environment = virtualEnvironment(runs, { wallMs: startMs })
  const inner = memoryStore({ environment })
  const records = new Map<string, KeyRecord>()
  const writeRecord: Store['writeRecord'] = (held, record, call) => {
    if (held.key.name.startsWith(MODEL)) records.set(held.key.name, record)
    return (inner as Required<Store>).writeRecord(held, record, call)
  }
  // A daily job would otherwise wake millions of times.
  Object.assign(environment.clock, { hasSteadyWall: true })
  const options = { cron, timeZone: 'UTC', idlePollMs: Number.POSITIVE_INFINITY }
  schedule(createLeases({ ...inner, writeRecord }, { environment }), MODEL, options, () => {})
  await environment.advance(latest + 1_000 - startMs)
  return records
}

async function forEachKey(
  url: string,
  keys: readonly string[],
  visit: (leases: Leases, key: string, index: number) => Promise<void>,
): Promise<void> {
  await using leases = await connect(url)
  const rest = keys.entries()
  const work = async () => {
    for (const [index, key] of rest) await visit(leases, key, index)
  }
  await Promise.all(Array.from({ length: AT_ONCE }, work))
}

/** The times of `cron` must be evenly spaced. */
export async function fillRecords(url: string, keys: readonly string[], cron: string): Promise<void> {
  const models: Map<string, KeyRecord>[] = []
  for (const runs of AGES) models.push(await recordsAfter(runs, cron))
  await forEachKey(url, keys, async (leases, key, index) => {
    for (const [model, { value, retainMs }] of models[index % models.length] ?? []) {
      const name = model.replace(MODEL, key)
      await leases[JOBS].sideRecords.rewrite({ name, title: name }, () => ({
        value: value.replaceAll(MODEL, key),
        retainMs,
      }))
    }
  })
}

/** Rejects unless each job has full slots, history and archive. */
export function assertFullRecords(url: string, keys: readonly string[]): Promise<void> {
  return forEachKey(url, keys, async (leases, key) => {
    const jobs = leases[JOBS]
    const [slots, history, archive] = await Promise.all([jobs.peekSlots(key), jobs.peek(key), jobs.archiver.peek(key)])
    const sizes = [slots.entries().length, history.runs.length, archive.runs.length].join(', ')
    const full = [CAPACITY, MAX_RUNS, MAX_RECENT_RUNS].join(', ')
    if (sizes !== full) throw new Error(`the slots, history and archive of ${key} have ${sizes} entries, not ${full}`)
  })
}
