import { StoreError } from '../errors.js'
import { forAudience } from './message-style.js'

/** A store call that ran out of time, as opposed to one that the store or the network rejected. */
export class StoreTimeoutError extends StoreError {}

/** Asks a store what is delaying its calls. An error there must not hide the timeout. */
export function explainTimeout(store: { explainTimeout?(): string | undefined }): string | undefined {
  try {
    return store.explainTimeout?.()
  } catch {
    return undefined
  }
}

/** A call's timeout includes any login that it needs. The CLI has no option for it. */
export const slowLoginAdvice = (): string =>
  forAudience({ library: '; if the server is distant or its logins are slow, raise callTimeoutMs', cli: '' })

/** `explained` means that the message already names a cause or a remedy, such as a full pool. */
export type Silence = 'explained' | 'unexplained'

/** Marks a missing response. A plain field survives the passage between threads, and between copies of this package. */
export const markSilence = <E extends Error>(error: E, silence: Silence = 'unexplained'): E =>
  Object.assign(error, { silence })

export const silenceError = (message: string, silence?: Silence): Error => markSilence(new Error(message), silence)

/** Finds the mark on an error, its causes or the errors of its servers. The depth is limited in case of a cycle. */
export function silenceOf(error: unknown, depth = 8): Silence | undefined {
  if (depth === 0 || typeof error !== 'object' || error === null) return undefined
  const { silence, code, cause, errors } = error as { silence?: Silence } & Record<string, unknown>
  if (silence) return silence
  if (code === 'ETIMEDOUT') return 'unexplained'
  const found = [cause, errors].flat().map((each) => silenceOf(each, depth - 1))
  return found.includes('explained') ? 'explained' : found.find(Boolean)
}
