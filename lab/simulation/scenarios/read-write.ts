/** A scenario about read-write leases on a quorum. */
import type { Lease } from '../../../src/core/lease.js'
import { partsOf } from '../../../src/patterns/composite-lease.js'
import { SLOTS, slotKey } from '../../../src/patterns/shared-keys.js'
import { sleep } from '../../../src/runtime/environment.js'
import { ignoreLeaseError } from '../workloads.js'
import { Harness, type Process, TTL_MS } from './harness.js'
import type { Scenario } from './scenario.js'

const KEY = 'the key'
const LOAD_MS = 8 * TTL_MS
/** Without a fault, a writer waits only for the reads that began before it. */
const LONGEST_READ_MS = 410
/** Longer than any fault below can delay a writer. */
const WRITER_WAIT_MS = 3 * TTL_MS

/** Checks each grant against the leases that are valid at that moment. */
class Ledger {
  readonly #held = { read: [] as Lease[], write: [] as Lease[] }
  #fence = 0n
  /** The highest token of a fenced reader. */
  #readFence = 0n
  readersOverlapped = false
  writerOverlapped = false
  fencesIncreased = true

  record(side: 'read' | 'write', lease: Lease): void {
    const held = this.#held
    held.read = held.read.filter((each) => each.held)
    held.write = held.write.filter((each) => each.held)
    if (!lease.held) return
    this.writerOverlapped ||= held.write.length > 0 || (side === 'write' && held.read.length > 0)
    this.readersOverlapped ||= side === 'read' && held.read.some(({ owner }) => owner !== lease.owner)
    held[side].push(lease)
    if (lease.readFence !== 0n) this.fencesIncreased &&= lease.readFence > this.#fence
    if (lease.readFence > this.#readFence) this.#readFence = lease.readFence
    if (side === 'read') return
    this.fencesIncreased &&= lease.fence > this.#fence && lease.fence > this.#readFence
    this.#fence = lease.fence
  }
}

export const readersAndWriters: Scenario = {
  name: 'readers-and-writers',
  claim: 'holdfast: readers overlap, a writer overlaps nobody, and continuous readers do not starve a writer.',
  experiment:
    'Three processes read without a gap while two write. A reader and a writer are paused beyond the TTL, a reader ' +
    'is cut off, and a server restarts. Then a writer competes with one reader in the first slot, and in the last.',
  expected:
    'Readers overlapped. No writer overlapped anybody. The fencing tokens of writers increased. ' +
    'Every writer was served, and every reader read again.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const servers = harness.servers(3)
    const readers = ['A', 'B', 'C'].map((name) => harness.process(`reader ${name}`, servers))
    const writers = ['X', 'Y'].map((name) => harness.process(`writer ${name}`, servers))
    const [a, b] = readers as [Process, Process]
    const [x, y] = writers as [Process, Process]
    const ledger = new Ledger()
    const lastRead = new Map<Process, number>()
    let isStarved = false

    const read = async (process: Process, holdMs: number) => {
      const work = async (lease: Lease) => {
        ledger.record('read', lease)
        lastRead.set(process, harness.now)
        await sleep(process.environment.clock, holdMs)
      }
      const lock = process.leases.readWrite(KEY, { fencedReads: process === a })
      while (harness.now < LOAD_MS) await lock.read.run(work).catch(ignoreLeaseError)
    }
    const write = async (process: Process, work: () => Promise<void>, waitMs = WRITER_WAIT_MS) => {
      const lease = await process.leases.readWrite(KEY).write.acquire({ waitMs }).catch(ignoreLeaseError)
      isStarved ||= !lease
      if (!lease) return
      ledger.record('write', lease)
      await work()
      await lease.release()
    }
    const at = (ms: number, { environment }: Process) => sleep(environment.clock, Math.max(ms - harness.now, 0))
    const writeBriefly = (process: Process) => write(process, () => sleep(process.environment.clock, 50))
    const script = async () => {
      await at(100, x)
      await write(x, async () => {}, LONGEST_READ_MS + 100)
      await at(600, x)
      await Promise.all(writers.map(writeBriefly))
      await at(1_500, x)
      await Promise.all([a.pause(1.5 * TTL_MS), writeBriefly(x)])
      await at(3_500, x)
      await Promise.all([write(x, () => x.pause(1.5 * TTL_MS)), at(4_000, y).then(() => writeBriefly(y))])
      await at(5_800, x)
      b.connectOnly()
      servers[0]?.crash()
      servers[0]?.restart()
      harness.log('server 1', 'restarts')
      await writeBriefly(y)
      b.connectOnly(1, 2, 3)
    }
    await harness.runUntil(
      Promise.all([script(), ...readers.flatMap((each) => [read(each, 290), read(each, LONGEST_READ_MS)])]),
    )
    isStarved ||= readers.some((reader) => (lastRead.get(reader) ?? 0) < LOAD_MS - TTL_MS)

    for (const index of [0, SLOTS - 1]) await harness.runUntil(competeForSlot(a, x, index, ledger))
    const outcome = [
      ledger.readersOverlapped ? 'Readers overlapped.' : 'Readers did not overlap.',
      ledger.writerOverlapped ? 'A writer overlapped somebody.' : 'No writer overlapped anybody.',
      `The fencing tokens of writers ${ledger.fencesIncreased ? 'increased' : 'did not increase'}.`,
      isStarved ? 'Somebody was starved.' : 'Every writer was served, and every reader read again.',
    ]
    return { outcome: outcome.join(' '), moments: harness.moments }
  },
}

/** A reader cannot choose its slot, so this takes all of them and releases the others. */
async function competeForSlot(reader: Process, writer: Process, index: number, ledger: Ledger): Promise<void> {
  const { read } = reader.leases.readWrite(KEY)
  const all = await Promise.all(Array.from({ length: SLOTS }, () => read.acquire({ maxHoldMs: LOAD_MS })))
  const kept = all.find((lease) => partsOf(lease)[0]?.key === slotKey(KEY, index)) as Lease
  await Promise.all(all.map((lease) => lease !== kept && lease.release()))
  ledger.record('read', kept)
  const { write } = writer.leases.readWrite(KEY)
  await write.run({ waitMs: TTL_MS / 10 }, (lease) => ledger.record('write', lease)).catch(ignoreLeaseError)
  await kept.release()
}
