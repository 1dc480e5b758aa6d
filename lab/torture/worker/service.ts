/** A worker's part in the service workload: it campaigns, and makes the calls that the coordinator asks for. */
import type { Lease } from '../../../src/core/lease.js'
import type { Leases } from '../../../src/leases.js'
import type { Election } from '../../../src/patterns/election/election.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { delay, now } from '../time.js'
import { LEADER_KEY, type ServiceInstruction } from './protocol.js'
import { send } from './serve.js'

/** How long the store keeps the record of slots. */
export const RETAIN_MS = 3_600_000
/** How often a term's deadline is reported. */
const SAMPLE_MS = 100

export function serviceOf(leases: Leases, label: string): (instruction: ServiceInstruction) => Promise<void> {
  let elections: Election[] = []
  let holds = 0

  /** Reads the clock before the remaining time, so that a stall can only make the reported deadline earlier. */
  async function serveTerm(lease: Lease): Promise<void> {
    const { key, fence, signal } = lease
    const id = ++holds
    const term = { workload: 'election', key, fence, slot: undefined, from: now() } as const
    let until = term.from
    for (; !signal.aborted; await delay(SAMPLE_MS, signal)) {
      const [at, remainingMs] = [now(), lease.remainingMs]
      if (remainingMs <= 0 || at + remainingMs < until + 1) continue
      until = at + remainingMs
      send({ type: 'held', id, hold: { ...term, until, state: 'open' } })
    }
    const state = elections.length > 0 ? 'lost' : 'released'
    send({ type: 'held', id, hold: { ...term, until: Math.min(until, now()), state } })
  }

  function runSlot(lease: Lease, slot: number): void {
    const from = now()
    const { key, fence, remainingMs } = lease
    const until = Math.min(now(), from + remainingMs)
    send({ type: 'held', id: ++holds, hold: { workload: 'once', key, fence, slot, from, until, state: 'released' } })
  }

  async function call({ id, key, slot }: Extract<ServiceInstruction, { type: 'call' }>): Promise<void> {
    const answer = (failure: string | null) => send({ type: 'answered', id, at: now(), failure })
    try {
      const result = await (slot === undefined
        ? leases.tryRun(key, () => {})
        : leases.once(key, { slot: new Date(slot), retainMs: RETAIN_MS }, (lease) => runSlot(lease, slot)))
      answer(result.ran ? null : `the result was "${result.reason}"`)
    } catch (error) {
      answer(errorMessage(error))
      throw error
    }
  }

  return async (instruction) => {
    if (instruction.type === 'call') return call(instruction)
    const previous = elections
    elections = instruction.isOn ? [LEADER_KEY, label].map((key) => leases.elect(key, serveTerm)) : []
    await Promise.all(previous.map((election) => election.stop()))
  }
}
