import { existsSync } from 'node:fs'
import type { Leases } from '../../core/leases.js'
import { StoreUnavailableError, StoreUnsafeError } from '../../errors.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Probe } from '../../store.js'
import type { Target } from '../stores/target.js'
import { withLeases } from './common.js'

/** What came of a trial. */
export interface Trial {
  /** `none`: nothing was asked for. */
  readonly kind: 'granted' | 'not-ready' | 'unavailable' | 'unsafe' | 'none'
  /** Why it was not granted, in the words of the store. */
  readonly message?: string
  /** Only with `not-ready`. */
  readonly retryAfterMs?: number
}

export interface Examination {
  readonly probe: Probe
  readonly trial: Trial
}

/** What a store says of itself, and whether it grants. @throws when it does not answer at all. */
export const examine = (target: Target): Promise<Examination> =>
  withLeases(target, async (leases, store) => {
    const probe = await store.probe({ signal: new AbortController().signal })
    if (isUnsafe(probe)) return { probe, trial: { kind: 'unsafe' } }
    return { probe, trial: isYetToBeMade(target) ? { kind: 'none' } : await tried(leases) }
  })

const isUnsafe = ({ findings }: Probe): boolean => findings.some(({ level }) => level === 'unsafe')

/** A lease file belongs to who makes it: one that root had made would shut out the jobs that it is for. */
const isYetToBeMade = ({ members: [member] }: Target): boolean => member?.kind === 'sqlite' && !existsSync(member.path)

/** All may look well on a server that grants nothing: its memory is full, its user lacks a right, its fences are worn. */
async function tried(leases: Leases): Promise<Trial> {
  // Nobody else's, not even another doctor's.
  const key = `doctor-trial-${systemEnvironment().random.id().slice(0, 8)}`
  try {
    const lease = await leases.tryAcquire(key, { heartbeat: false })
    // Not waited for here: closing the leases does, and gives up on a store that hangs.
    void lease?.release()
    return { kind: 'granted' }
  } catch (error) {
    if (error instanceof StoreUnsafeError) return { kind: 'unsafe', message: error.message }
    if (!(error instanceof StoreUnavailableError)) throw error
    const { message, retryAfterMs } = error
    return retryAfterMs === undefined ? { kind: 'unavailable', message } : { kind: 'not-ready', message, retryAfterMs }
  }
}
