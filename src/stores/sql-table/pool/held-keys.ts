import type { Clock } from '../../../runtime/environment.js'
import type { ClaimRef, Key } from '../../../store.js'
import { BoundedMap } from '../../../util/bounded-map.js'
import { hashedKey, MAX_PREFIX_BYTES } from '../../../util/derived-keys.js'
import {
  ALERTS_SUFFIX,
  ARCHIVE_SUFFIX,
  CONTROL_SUFFIX,
  endingIn,
  HISTORY_SUFFIX,
  INBOX_KEY,
  NAMES_INFIX,
} from '../../../util/reserved-names.js'
import { keyId } from '../../shared/key-id.js'

/** The records that a running job writes, each under a lease of its own. */
const WRITTEN = [HISTORY_SUFFIX, ARCHIVE_SUFFIX, ALERTS_SUFFIX, `${NAMES_INFIX}\\d+`]
const WRITTEN_RECORD = endingIn(...WRITTEN)
/** Those, and the record from which it reads its stops. */
const RECORD = endingIn(...WRITTEN, CONTROL_SUFFIX)
/** The end of a run may be stored after its lease has ended. */
const ENDED = { lastsMs: 60_000, maxKeys: 10_000 }
/** Bounds the memory of leases that are lost without a release. */
const MAX_HELD = 100_000

const idOf = ({ namespace, name }: Key): string => keyId({ namespace, name: hashedKey(name, MAX_PREFIX_BYTES) })

/** Recognises the requests on which a running job depends, so that they can use the extra connection. */
export class HeldKeys {
  readonly #clock: Clock
  readonly #owners = new BoundedMap<string, string>(MAX_HELD)
  readonly #endedAt = new BoundedMap<string, number>(ENDED.maxKeys)
  #lastEndAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether the store holds a lease, or did so a moment ago. */
  get hasAny(): boolean {
    return this.#owners.size > 0 || this.#isRecent(this.#lastEndAt)
  }

  onGrant({ key, owner }: ClaimRef): void {
    if (!RECORD.test(key.name)) this.#owners.setNewest(idOf(key), owner)
  }

  onEnd({ key, owner }: ClaimRef): void {
    const id = idOf(key)
    if (this.#owners.get(id) !== owner) return
    this.#owners.delete(id)
    this.#lastEndAt = this.#clock.now()
    this.#endedAt.setNewest(id, this.#lastEndAt)
  }

  /** Whether a running job takes this lease to write its history, or to report a failure. */
  needsLease(key: Key): boolean {
    return WRITTEN_RECORD.test(key.name) && this.needsRecord(key)
  }

  /** Whether this record has the slots, the history, the alerts or the stops of a running job. */
  needsRecord({ namespace, name }: Key): boolean {
    if (name === INBOX_KEY) return this.#owners.size > 0
    const id = idOf({ namespace, name: name.replace(RECORD, '') })
    return this.#owners.has(id) || this.#isRecent(this.#endedAt.get(id))
  }

  #isRecent(at = Number.NEGATIVE_INFINITY): boolean {
    return this.#clock.now() < at + ENDED.lastsMs
  }
}
