/** Disputed: what the resource can do itself, and what if it can do nothing. */
import { sleep } from '../../runtime/environment.js'
import type { Scenario } from './scenario.js'
import { type Process, Stage, TTL_MS } from './stage.js'

const WORK_MS = 200

export const noLockNeeded: Scenario = {
  name: 'no-lock-needed',
  claim: 'Sanfilippo: a resource that can refuse old tokens can order all writes by itself, and then needs no lock.',
  experiment:
    'Three processes each read a value, work on it for a while and write it back, and the resource refuses whoever read an old one: without leases, then with them.',
  expected: 'No update was lost. Three updates took 6 rounds of work without leases, and 3 with them.',
  async run(tampering) {
    const stage = new Stage(tampering)
    const servers = stage.servers(3)
    const processes = ['A', 'B', 'C'].map((name) => stage.process(name, servers))
    const rounds = async (share: (process: Process, work: () => Promise<void>) => Promise<void>) => {
      let [value, done]: [readonly string[], number] = [[], 0]
      const update = async (process: Process): Promise<void> => {
        const read = value
        await sleep(process.environment.clock, WORK_MS)
        done++
        const isOld = read !== value
        stage.tell(process.name, isOld ? 'writes, is refused, and works again' : 'writes')
        if (isOld) return update(process)
        value = [...read, process.name]
      }
      await stage.until(Promise.all(processes.map((process) => share(process, () => update(process)))))
      return { done, isLost: value.length < processes.length }
    }
    const without = await rounds((_, work) => work())
    const withLeases = await rounds(({ leases }, work) => leases.run('the value', work))
    const lost = without.isLost || withLeases.isLost ? 'An update was lost' : 'No update was lost'
    const outcome = `${lost}. Three updates took ${without.done} rounds of work without leases, and ${withLeases.done} with them.`
    return { outcome, moments: stage.moments }
  },
}

export const lockDelay: Scenario = {
  name: 'lock-delay',
  claim: 'Sanfilippo: locks are most useful where the resource cannot check anything.',
  experiment:
    'A is paused after its last look and writes 200 ms after its lease has ended, to a resource that checks nothing: without a lock delay, then with one of 500 ms.',
  expected:
    'Without a lock delay the late write came while another held the key; with one it came before anybody else had the key.',
  async run(tampering) {
    const stage = new Stage(tampering)
    const late = async (names: readonly [string, string], lockDelayMs: number) => {
      const servers = stage.servers(3)
      const [a, b] = names.map((name) => stage.process(name, servers, { lockDelayMs })) as [Process, Process]
      await a.gets()
      const next = b.asks(3 * TTL_MS)
      await stage.until(a.paused(TTL_MS + 200))
      const wasTaken = b.leases.heldKeys().length > 0
      stage.tell(a.name, 'writes')
      await stage.until(next)
      return wasTaken ? 'while another held the key' : 'before anybody else had the key'
    }
    const [without, withOne] = [await late(['A', 'B'], 0), await late(['C', 'D'], 500)]
    const outcome = `Without a lock delay the late write came ${without}; with one it came ${withOne}.`
    return { outcome, moments: stage.moments }
  },
}
