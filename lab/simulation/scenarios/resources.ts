/** Scenarios about resources that can, or cannot, reject stale writes. */
import { sleep } from '../../../src/runtime/environment.js'
import { Harness, type Process, TTL_MS } from './harness.js'
import type { Scenario } from './scenario.js'

const WORK_MS = 200

export const noLockNeeded: Scenario = {
  name: 'no-lock-needed',
  claim: 'Sanfilippo: a resource that can reject stale tokens can serialize writes itself and needs no lock.',
  experiment:
    'Three processes read, modify and write a value, retrying if the resource reports a conflict: ' +
    'without leases, then with them.',
  expected: 'No update was lost. Three updates took 6 rounds of work without leases, and 3 with them.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const servers = harness.servers(3)
    const processes = ['A', 'B', 'C'].map((name) => harness.process(name, servers))
    const countRounds = async (coordinate: (process: Process, work: () => Promise<void>) => Promise<void>) => {
      let [value, done]: [readonly string[], number] = [[], 0]
      const update = async (process: Process): Promise<void> => {
        const read = value
        await sleep(process.environment.clock, WORK_MS)
        done++
        const isStale = read !== value
        harness.log(process.name, isStale ? 'write conflicts; retries' : 'writes')
        if (isStale) return update(process)
        value = [...read, process.name]
      }
      await harness.runUntil(Promise.all(processes.map((process) => coordinate(process, () => update(process)))))
      return { done, isLost: value.length < processes.length }
    }
    const without = await countRounds((_, work) => work())
    const withLeases = await countRounds(({ leases }, work) => leases.run('the value', work))
    const lost = without.isLost || withLeases.isLost ? 'An update was lost' : 'No update was lost'
    const outcome =
      `${lost}. Three updates took ${without.done} rounds of work without leases, ` +
      `and ${withLeases.done} with them.`
    return { outcome, moments: harness.moments }
  },
}

export const lockDelay: Scenario = {
  name: 'lock-delay',
  claim: 'Sanfilippo: locks are most useful when the resource has no concurrency control.',
  experiment:
    'A pauses after checking its lease and writes to an unfenced resource 200 ms after expiry: ' +
    'without a lock delay, then with a delay of 500 ms.',
  expected: 'Without a lock delay the late write arrived during the next lease; with one, before the next lease.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const runLateWrite = async (names: readonly [string, string], lockDelayMs: number) => {
      const servers = harness.servers(3)
      const [a, b] = names.map((name) => harness.process(name, servers, { lockDelayMs })) as [Process, Process]
      await a.acquire()
      const next = b.tryAcquire(3 * TTL_MS)
      await harness.runUntil(a.pause(TTL_MS + 200))
      const wasTaken = b.leases.heldKeys().length > 0
      harness.log(a.name, 'writes')
      await harness.runUntil(next)
      return wasTaken ? 'during the next lease' : 'before the next lease'
    }
    const [without, withOne] = [await runLateWrite(['A', 'B'], 0), await runLateWrite(['C', 'D'], 500)]
    const outcome = `Without a lock delay the late write arrived ${without}; with one, ${withOne}.`
    return { outcome, moments: harness.moments }
  },
}
