/** The round trips until a semaphore, a group or a read-write lock answers, for a test and a benchmark. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { permitKey } from '../../../src/util/derived-keys.js'
import { type Cost, countingRelay, leastCost } from '../network/counting-relay.js'
import { portOf, withPort } from '../servers/loopback-url.js'

export const PATTERN_CALLS = {
  plain: 'A plain lock on a new key',
  free: 'A permit, if all 1,000 are free',
  last: 'The last free permit of 1,000',
  again: 'The same, if this process held it last',
  refusedBy5: 'A refusal by 5 permits',
  refusedBy1000: 'A refusal by 1,000 permits',
  many: '`runMany()` of 4 free permits',
  group: '`runAll()` of 4 free keys',
  read: 'A read lock',
  write: 'A write lock',
}
export type PatternCall = keyof typeof PATTERN_CALLS

export const newKey = (): string => randomBytes(4).toString('hex')
const OPTIONS = { ttlMs: 30_000, callTimeoutMs: 10_000, onWarning() {} }
const LAST = 617
/** On a store without a wait queue, a semaphore also remembers its released permits for nearly this long. */
const LINGER_MS = 400

export async function patternCosts(url: string): Promise<Record<PatternCall, Cost>> {
  using link = await countingRelay(portOf(url))
  await using others = await connect(url, OPTIONS)
  await using leases = await connect(withPort(url, link.port), OPTIONS)
  const permitsOf = (key: string, limit: number) => Array.from({ length: limit }, (_, n) => permitKey(key, n))
  const cost = (call: (work: () => void) => Promise<unknown>) => leastCost(() => link.measure(call))
  const tryPermit = (key: string, limit: number, isGranted: boolean) => async (work: () => void) =>
    assert.equal((await leases.semaphore(key, { limit }).tryRun(work)).ran, isGranted)
  // The first calls also create the tables, open connections, and load scripts or prepare statements.
  const warmUp = () => leases.semaphore(newKey(), { limit: 2 }).run(() => leases.inspect('k'))
  await others.run('k', () => {})
  for (let round = 0; round < 3; round++) await Promise.all([warmUp(), warmUp(), warmUp()])

  const [small, large] = [newKey(), newKey()]
  const held = [...permitsOf(small, 5), ...permitsOf(large, 1_000).toSpliced(LAST, 1)]
  await using _held = await others.acquireAll(held)
  const lastPermit = permitKey(large, LAST)
  return {
    plain: await cost((work) => leases.run(newKey(), work)),
    free: await cost((work) => tryPermit(newKey(), 1_000, true)(work)),
    // The client remembers the permit that it held last, so each measurement first gives it another one.
    last: await leastCost(async () => {
      await others.run(lastPermit, () => tryPermit(large, 1_001, true)(() => {}))
      await sleep(LINGER_MS)
      return link.measure(tryPermit(large, 1_000, true))
    }),
    again: await cost(tryPermit(large, 1_000, true)),
    refusedBy5: await cost(tryPermit(small, 5, false)),
    refusedBy1000: await others.run(lastPermit, () => cost(tryPermit(large, 1_000, false))),
    many: await cost((work) => leases.semaphore(newKey(), { limit: 20 }).runMany(4, work)),
    group: await cost((work) => leases.runAll(Array.from({ length: 4 }, newKey), work)),
    read: await cost((work) => leases.readWrite(newKey()).read.run(work)),
    write: await cost((work) => leases.readWrite(newKey()).write.run(work)),
  }
}
