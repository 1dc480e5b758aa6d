/** Sends errors between threads. Structured cloning alone loses their classes and properties. */
import { LeaseError, StoreError, StoreUnsafeError } from '../../errors.js'
import { errorMessage } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import { type ShortForm, shortFormOf, withShortForm } from '../../util/short-form.js'
import { hadStaleConnection, markStaleConnection } from '../../util/stale-connection.js'

/** Subclasses come first. An error of any other class arrives as its nearest base class. */
const CLASSES = [StoreError, StoreUnsafeError, LeaseError, AggregateError, TypeError, RangeError, Error]
const MAX_DEPTH = 6

export interface EncodedError {
  /** The position in `CLASSES`. */
  readonly kind: number
  readonly message: string
  readonly stack: string | undefined
  /** `name`, `code`, `effect` and every other property that is not an object. */
  readonly fields: object
  readonly isPermanent: boolean
  readonly hadStaleConnection: boolean
  readonly shortForm: ShortForm | undefined
  readonly cause: EncodedError | undefined
  readonly errors: readonly EncodedError[] | undefined
}

export function encodeError(thrown: unknown, depth = MAX_DEPTH, parents: readonly unknown[] = []): EncodedError {
  const error: Error & { errors?: unknown } = thrown instanceof Error ? thrown : new Error(errorMessage(thrown))
  const { name, message, stack, cause, errors } = error
  const fields = Object.entries({ ...error, name }).filter(([, value]) =>
    ['string', 'number', 'bigint', 'boolean'].includes(typeof value),
  )
  const path = [...parents, thrown]
  const encode = (inner: unknown) =>
    depth > 0 && !path.includes(inner) ? encodeError(inner, depth - 1, path) : undefined
  return {
    kind: CLASSES.findIndex((each) => error instanceof each),
    message,
    stack,
    fields: Object.fromEntries(fields),
    isPermanent: isPermanent(error),
    hadStaleConnection: hadStaleConnection(error),
    shortForm: shortFormOf(error),
    cause: cause === undefined ? undefined : encode(cause),
    errors: Array.isArray(errors) ? errors.flatMap((each) => encode(each) ?? []) : undefined,
  }
}

export function decodeError(encoded: EncodedError): Error {
  const { kind, message, stack, fields, isPermanent, shortForm, cause, errors } = encoded
  const error: Error = Reflect.construct(
    Error,
    [message, cause && { cause: decodeError(cause) }],
    CLASSES[kind] ?? Error,
  )
  Object.assign(error, fields, { stack }, errors && { errors: errors.map(decodeError) })
  withShortForm(error, shortForm)
  if (encoded.hadStaleConnection) markStaleConnection(error)
  return isPermanent ? markPermanent(error) : error
}
