/** Tries each member of a quorum separately, because a working majority hides the failures of the others. */
import type { CallOptions, Finding, Store } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import type { QuorumProbe } from '../../util/trial.js'
import { unavailableError } from '../messages.js'
import { type Examination, probeStore, runTrial, unsafeFindings } from './examine.js'

/** Returns what the quorum's own probe has missed, within one call's timeout. Never rejects. */
export async function tryMembers(examination: Examination, { members = [] }: QuorumProbe): Promise<Finding[]> {
  if (members.length === 0) return []
  const { store, environment, terms, timeoutMs } = examination
  const signal = new LazyAbortController()
  const stop = () => signal.abort()
  const timer = environment.clock.timer(timeoutMs, stop, { afterIo: true })
  examination.signal.addEventListener('abort', stop)
  if (examination.signal.aborted) stop()
  // A slow member may not have executed the release of the quorum's own trial yet.
  const key = { ...terms.key, name: `member-${terms.key.name}` }
  const findings = await Promise.all(
    members.map(({ index, location }) =>
      tryMember({ ...examination, store: memberOf(store, index, location), terms: { ...terms, key }, signal }),
    ),
  )
  timer.cancel()
  examination.signal.removeEventListener('abort', stop)
  return findings.flat()
}

function memberOf(quorum: Store, memberIndex: number, location: string): Store {
  const routed = <Call extends CallOptions>(call: Call) => Object.assign(call, { memberIndex })
  return {
    name: location,
    traits: quorum.traits,
    probe: (call) => quorum.probe(routed(call)),
    acquire: (claim, call) => quorum.acquire(claim, routed(call)),
    renew: (held, call) => quorum.renew(held, routed(call)),
    release: (ref, call) => quorum.release(ref, routed(call)),
    inspect: (key, call) => quorum.inspect(key, call),
    close: async () => {},
  }
}

const noVote = ({ message }: Error): Finding => ({ level: 'warning', message: `${message}; this member has no vote` })

async function tryMember(examination: Examination): Promise<Finding[]> {
  try {
    const probe = await probeStore(examination)
    // The quorum's probe has already reported this.
    if (unsafeFindings(probe).length > 0) return []
    const trial = await runTrial(examination)
    if (trial.kind === 'unsafe' || trial.kind === 'unavailable') return [noVote(trial.error)]
    // The quorum's own probes are too brief to check the records.
    return probe.findings.filter(({ topic }) => topic === 'records')
  } catch (error) {
    return [noVote(unavailableError(examination.store, 'be checked', error))]
  }
}
