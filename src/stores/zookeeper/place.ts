import type { Timer } from '../../runtime/environment.js'
import type { Claim, Key } from '../../store.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Session } from './client.js'
import type { Made } from './messages.js'
import { nameOf } from './names.js'

/** The client-side state of one znode in a key's wait queue. The first entry holds the key. */
export class Place {
  readonly key: Key
  readonly owner: string
  /** The znode's name without its sequence number. */
  readonly name: string
  readonly label: string
  readonly session: Session
  /** How long a waiting entry is kept without another acquire call. */
  readonly stayMs: number
  /** `null` until the server has confirmed the znode's creation. */
  node: Made | null = null
  /** Settles when the znode exists and its position in the queue is known. */
  joined: Promise<void> = Promise.resolve()
  /** Whether `joined` is pending. */
  isAsking = false
  /** Whether `joined` was rejected, so that the update must be retried. */
  isStale = false
  lookedAt = 0
  /** Whether release has been requested. The znode may still exist. */
  isUnwanted = false
  isFirst = false
  /** Whether the lease has been granted to the caller. */
  isHeld = false
  isRevoked = false
  /** The release in progress, which concurrent calls share. */
  letGo: Promise<boolean> | null = null
  failedReleases = 0
  /** The current holder's label, while this entry is waiting. */
  holder: string | undefined
  since = 0
  /** The local time at which the lease or queue entry expires. */
  until: number
  timer: Timer | undefined
  /** Notified when the lease may have been revoked or lost. */
  readonly ears = new Set<() => void>()
  /** Stops watching the predecessor. */
  unwatch: () => void = () => {}

  constructor({ key, owner, label = '', ttlMs }: Claim, session: Session, now: number) {
    this.key = key
    this.owner = owner
    this.name = nameOf(owner)
    this.label = label
    this.session = session
    this.stayMs = queueEntryTtl(ttlMs)
    this.until = now + this.stayMs
  }

  /** Records an update of the entry's position, so that concurrent acquire calls wait for the same one. */
  awaits(work: Promise<void>): void {
    this.joined = work
    this.isStale = false
    this.isAsking = true
    const settled = (isStale: boolean) => {
      if (this.joined !== work) return
      this.isAsking = false
      this.isStale = isStale
    }
    work.then(
      () => settled(false),
      () => settled(true),
    )
  }

  tell(): void {
    for (const ear of [...this.ears]) ear()
  }

  get fence(): bigint {
    return this.node?.czxid ?? 0n
  }
}
