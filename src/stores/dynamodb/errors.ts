/** Explains the failures of requests. */
import { StoreError } from '../../errors.js'
import { errorMessage } from '../../util/error-message.js'
import { markPermanent } from '../../util/permanent-error.js'

export type SdkError = Error & { readonly $metadata?: { readonly httpStatusCode?: number; readonly attempts?: number } }

interface Refusal {
  /** Matches the error's name and message. */
  readonly pattern: RegExp
  readonly advice?: (operation: string, region: string) => string
  /** The cause can end without a change to the application or its role, so a call that waits keeps trying. */
  readonly canPass?: true
}

const REFUSALS: readonly Refusal[] = [
  {
    pattern: /^ResourceNotFound/,
    advice: (_, region) => `the table does not exist in this account and ${region}; create it, or check its name`,
  },
  {
    pattern: /^(?:Validation|AccessDenied)\w*: KMS /,
    advice: () => "enable the table's KMS key, and allow kms:Decrypt on it",
  },
  {
    pattern: /^Validation.*\bindex key\b/i,
    advice: () => "an index of the table expects another type in one of holdfast's attributes; use another table",
  },
  { pattern: /^Validation/ },
  { pattern: /^AccessDenied/, advice: (operation) => `allow dynamodb:${operation} on the table` },
  {
    pattern: /^(?:UnrecognizedClient|InvalidSignature|IncompleteSignature|MissingAuthenticationToken)/,
    advice: () => 'check the AWS credentials',
  },
  {
    pattern: /^ExpiredToken/,
    advice: () => 'renew the AWS credentials; the SDK cannot refresh those in environment variables',
    canPass: true,
  },
  { pattern: /Could not load credentials/, advice: () => 'check the AWS credentials', canPass: true },
  { pattern: /Region is missing/, advice: () => 'set AWS_REGION, or the region of the client or store URL' },
]

export const statusOf = (error: unknown): number | undefined => (error as SdkError)?.$metadata?.httpStatusCode

export const isConnectionClosed = ({ code }: NodeJS.ErrnoException): boolean =>
  code === 'ECONNRESET' || code === 'EPIPE'

/** Whether the request named other keys, or keys of another type, than the table has. */
export const isKeyMismatch = (error: unknown): boolean =>
  /^Validation\w*: (?!KMS )(?!.*\bindex key\b).*\bkeys?\b/i.test(errorMessage(error))

export function explain(error: SdkError, operation: string, isOnlyCopy: boolean, region: string): Error {
  const isRepeated = error.$metadata?.attempts !== 1 || !isOnlyCopy
  if (error.name === 'ConditionalCheckFailedException') return Object.assign(error, { isRepeated })
  const status = statusOf(error) ?? 0
  // The SDK adds lines of debugging advice to some messages.
  const [message] = errorMessage(error).split('\n')
  const text = status && error.name !== 'Error' ? `${error.name}: ${message}` : `${message}`
  const refusal = REFUSALS.find(({ pattern }) => pattern.test(text))
  const isForeign = status > 0 && status < 500 && /^(?:Syntax|Unknown)(?:Error)?$/.test(error.name)
  const advice =
    refusal?.advice?.(operation, region) ??
    (isForeign && `the response (HTTP ${status}) is not from DynamoDB; check the endpoint`)
  // An earlier copy of a refused request may have been executed.
  const effect = status >= 400 && status < 500 && !isRepeated ? 'none' : 'unknown'
  const explained = new StoreError(advice ? `${text} (${advice})` : text, effect, { cause: error })
  return refusal && !refusal.canPass ? markPermanent(explained) : explained
}
