import type { Timer } from '../../runtime/environment.js'
import type { Claim, Key } from '../../store.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Session } from './client.js'
import type { Made } from './messages.js'
import { nameOf } from './names.js'

/** A node in the line for a key. Who has the first one has the key. */
export class Place {
  readonly key: Key
  readonly owner: string
  /** What its node is called, without the number. */
  readonly name: string
  readonly label: string
  readonly session: Session
  /** How long it is kept without being asked for, while it waits. */
  readonly stayMs: number
  /** `null` until the server has made it. */
  node: Made | null = null
  /** Settles when the server has made it and said who is first. */
  joined: Promise<void> = Promise.resolve()
  /** What `joined` stands for is under way. */
  isAsking = false
  /** It has failed, and is to be tried again. */
  isStale = false
  lookedAt = 0
  /** It was let go of, and the server may not know it yet. */
  isUnwanted = false
  /** Nobody is before it any more. */
  isFirst = false
  /** Its owner has been told that the key is his. */
  isHeld = false
  isRevoked = false
  /** The answer to the first release; what is asked later waits for the same. */
  letGo: Promise<boolean> | null = null
  failedReleases = 0
  /** Of the one who has the key, where this one does not. */
  holder: string | undefined
  since = 0
  /** Nobody believes in it after that, by our clock. */
  until: number
  timer: Timer | undefined
  /** Who is told that something has happened to the lease. */
  readonly ears = new Set<() => void>()
  /** Forgets the node that it watches. */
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

  /** Whoever asks for it meanwhile waits for the same. */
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
