/** Lets a store give an error a second, shorter text, for warnings. The error's own message keeps every detail. */
import { errorMessage } from './error-message.js'

export interface ShortForm {
  /** Replaces the message of the error, and of any error that wraps it, so it must name the store. */
  readonly message: string
  /** Names a fault that makes many operations fail at once, so that they can share one warning. */
  readonly cause: string
}

/** A registered symbol, because the store and the core may come from different copies of this package. */
const SHORT_FORM = Symbol.for('holdfast.shortForm')

export const withShortForm = <E extends Error>(error: E, form: ShortForm | undefined): E =>
  form ? Object.defineProperty(error, SHORT_FORM, { value: form }) : error

/** Finds the short form of an error or of one of its causes. The depth is limited in case of a cycle. */
export function shortFormOf(error: unknown, depth = 8): ShortForm | undefined {
  if (depth === 0 || !(error instanceof Error)) return undefined
  return Reflect.get(error, SHORT_FORM) ?? shortFormOf(error.cause, depth - 1)
}

/** Returns the text with which a warning quotes the failure of a store. */
export const shortMessage = (error: unknown): string => shortFormOf(error)?.message ?? errorMessage(error)
