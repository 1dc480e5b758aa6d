import type { Finding, LeaseWarning } from '../../store.js'
import type { RestartGrace } from '../shared/restart-grace.js'

/** What a session learned about its server when it connected. */
export interface ServerInfo extends RestartGrace {
  /** The server's ID for this session. */
  readonly pid: number
  /** Sessions with the same `id` contend for the same locks. */
  readonly id: string
  /** Changes when the server restarts or recovers from a crash. */
  readonly incarnation: string
  readonly version: string
  readonly serverTimeMs: number
  readonly isDurable: boolean
  /** Whether commits wait for a replica. */
  readonly isSynchronous: boolean
  /** Whether the session has a name that the store must not overwrite. */
  readonly isNamed: boolean
  /** The reason why the server is unsafe for leases, if any. */
  readonly refusal: Error | null
  readonly findings: readonly Finding[]
  /** Problems that are reported both as findings and as warnings of the running store. */
  readonly warnings?: readonly Pick<LeaseWarning, 'code' | 'message'>[]
}
