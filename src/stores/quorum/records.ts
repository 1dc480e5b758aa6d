/**
 * Reads and writes a key's record on a majority, so that every read overlaps every confirmed write. Both also wait
 * briefly for the other members, because a record on all of them survives a member that loses its data.
 */
import type { CallOptions, HeldRef, KeyRecord, ReadRecordOutcome, WriteRecordOutcome } from '../../store.js'
import type { QuorumContext } from './context.js'
import { STRAGGLER_GRACE } from './fan-out.js'
import { confirmByMajority, type Lost } from './holder-round.js'
import { unsupported } from './member.js'
import { recoverState } from './renew.js'

export async function readRecord(context: QuorumContext, held: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
  const state = context.findState(held) ?? (await recoverState(context, held, call))
  // The acquisition ended at a majority, so the other grants may be about to arrive.
  await state.requests.drain(context.environment.clock, Math.min(STRAGGLER_GRACE.ms, context.timeoutMs(held.ttlMs)))
  return confirmByMajority<Exclude<ReadRecordOutcome, Lost>>(context, state, held, call, {
    targets: state.granted,
    awaitsAll: true,
    send: (member) => member.store.readRecord?.(state.refAt(member, held), call) ?? unsupported('readRecord'),
    combine: (reads) => ({ kind: 'read', values: [...new Set(reads.flatMap(({ values }) => values))] }),
  })
}

export async function writeRecord(
  context: QuorumContext,
  held: HeldRef,
  record: KeyRecord,
  call: CallOptions,
): Promise<WriteRecordOutcome> {
  const state = context.findState(held) ?? (await recoverState(context, held, call))
  return confirmByMajority<Exclude<WriteRecordOutcome, Lost>>(context, state, held, call, {
    // An unverified grant may follow a forced revocation and a successor's write, which this one must not replace.
    targets: state.granted & ~state.unverified,
    awaitsAll: true,
    send: (member) => member.store.writeRecord?.(state.refAt(member, held), record, call) ?? unsupported('writeRecord'),
    combine: () => ({ kind: 'written' }),
  })
}
