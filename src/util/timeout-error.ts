import { StoreError } from '../errors.js'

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
