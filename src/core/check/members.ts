/** Tries each member of a quorum separately, because a working majority hides the failures of the others. */
import { StoreUnsafeError } from '../../errors.js'
import type { CallOptions, Finding, Probe, Store } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import { NO_VOTE, type QuorumProbe } from '../../util/trial.js'
import { unavailableError } from '../messages.js'
import { type Examination, probeStore, runTrial, unsafeFindings } from './examine.js'

/**
 * Returns the probe's findings, corrected by trials that take at most two timeouts. A finding is `unsafe` if a slow
 * member turns out to be the same server as another. Never rejects.
 */
export async function findingsWithMembers(examination: Examination, probe: QuorumProbe): Promise<readonly Finding[]> {
  if (!probe.members) return probe.findings
  const { store, environment, terms, timeoutMs } = examination
  const signal = new LazyAbortController()
  const stop = () => signal.abort()
  const timer = environment.clock.timer(timeoutMs, stop, { afterIo: true })
  examination.signal.addEventListener('abort', stop)
  if (examination.signal.aborted) stop()
  let unsafe: Finding | undefined
  const noteIfUnsafe = (error: unknown) => {
    if (error instanceof StoreUnsafeError) unsafe = { level: 'unsafe', message: error.message }
  }
  const findings = await Promise.all(
    probe.members.map(async ({ location, isUnknown }, index) => {
      // A slow member may not have executed the release of the quorum's own trial yet. And if a wrapper drops
      // `memberIndex`, every trial goes to the whole quorum.
      const key = { ...terms.key, name: `member-${index}-${terms.key.name}` }
      const member = memberOf(store, index, location)
      const trial = { ...examination, store: member, terms: { ...terms, key }, signal }
      const found = await tryMember(trial, isUnknown, probe)
      // Only now can the quorum compare this member's identity with those of the others.
      if (isUnknown) await probeStore({ ...examination, signal }).catch(noteIfUnsafe)
      return found
    }),
  )
  timer.cancel()
  examination.signal.removeEventListener('abort', stop)
  if (unsafe) return [unsafe]
  if (!findings.every((found) => found !== undefined)) return probe.findings
  // The quorum's probe waits only for a majority, so it can take a distant member for a failed one.
  return [...probe.findings.filter(({ message }) => !message.endsWith(NO_VOTE)), ...findings.flat()]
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

const noVote = ({ message }: Error): Finding => ({ level: 'warning', message: message + NO_VOTE })

const listMembers = ({ members }: QuorumProbe): string | undefined => members?.map(({ location }) => location).join()

/** Returns `undefined` if a wrapper has dropped `memberIndex`, so that the quorum has answered instead. */
async function tryMember(examination: Examination, isUnknown: boolean, quorum: Probe): Promise<Finding[] | undefined> {
  try {
    const probe = await probeStore(examination)
    if (listMembers(probe) === listMembers(quorum)) return undefined
    // The quorum's own probes are too brief to check the records.
    const missed = probe.findings.filter(({ topic }) => isUnknown || topic === 'records')
    const findings = missed.map(
      ({ level, ...rest }): Finding => ({ level: level === 'info' ? level : 'warning', ...rest }),
    )
    if (unsafeFindings(probe).length > 0) return findings
    const trial = await runTrial(examination)
    return trial.kind === 'unsafe' || trial.kind === 'unavailable' ? [noVote(trial.error)] : findings
  } catch (error) {
    return [noVote(unavailableError(examination.store, 'be checked', error))]
  }
}
