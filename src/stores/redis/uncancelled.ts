import type { CallOptions } from '../../store.js'
import { NEVER_CANCELLED as cancellation } from '../../util/cancellation.js'

/** For what nobody cancels. One for all: a real signal with many listeners would be taken for a leak. */
export const UNCANCELLED: CallOptions = {
  signal: new AbortController().signal,
  cancellation,
}
