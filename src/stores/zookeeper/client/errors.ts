/** Classifies ZooKeeper error codes and converts failures to `StoreError`. */
import { StoreError, StoreUnsafeError } from '../../../errors.js'
import { errorMessage } from '../../../util/error-message.js'

export type Code =
  'no-node' | 'node-exists' | 'bad-version' | 'not-empty' | 'denied' | 'session-expired' | 'session-moved' | 'other'

const CODES: Readonly<Record<number, readonly [Code, string]>> = {
  '-6': ['other', 'the server does not support this operation; ZooKeeper 3.5.3 or later is required'],
  '-8': ['other', 'the server rejected the path or arguments as invalid'],
  '-101': ['no-node', 'the znode does not exist'],
  '-102': ['denied', 'permission denied by the ACL of the znode; check the user name and password'],
  '-103': ['bad-version', 'the znode was modified concurrently'],
  '-108': ['other', 'an ephemeral znode cannot have children'],
  '-110': ['node-exists', 'the znode already exists'],
  '-111': ['not-empty', 'the znode is not empty'],
  '-112': ['session-expired', 'the session has expired'],
  '-114': ['denied', 'the server rejected the ACL as invalid'],
  '-115': ['denied', 'authentication failed; check the user name and password'],
  '-118': ['session-moved', 'the session has moved to another connection'],
  '-119': ['other', 'the server is read-only because it has lost its quorum'],
  '-122': ['other', 'the request timed out on the server'],
  '-124': ['denied', 'authentication failed: the client did not use the scheme that the server requires'],
  '-125': ['other', 'a quota on the znode was exceeded'],
  '-127': ['other', 'the server is overloaded and throttled the request'],
}

/** Server-side failures that can occur after a write was applied. */
const INDETERMINATE_CODES = Object.values({
  systemError: -1,
  runtimeInconsistency: -2,
  dataInconsistency: -3,
  connectionLoss: -4,
  marshallingError: -5,
  operationTimeout: -7,
  requestTimeout: -122,
})

/** An error response from the server. */
export class ServerError extends Error {
  readonly code: Code
  /** Whether the request was certainly not applied. */
  readonly hadNoEffect: boolean
  constructor(number: number) {
    const [code, meaning] = CODES[number] ?? ['other', 'the server returned an unrecognized error']
    super(`${meaning} (error ${number})`)
    this.name = 'ServerError'
    this.code = code
    this.hadNoEffect = !INDETERMINATE_CODES.includes(number)
  }
}

/** The connection was lost or could not be established. */
export class DisconnectedError extends Error {
  /** Whether the request may have reached the server. */
  readonly wasSent: boolean
  constructor(message: string, wasSent: boolean, options?: ErrorOptions) {
    super(message, options)
    this.name = 'DisconnectedError'
    this.wasSent = wasSent
  }
}

export const codeOf = (error: unknown): Code | null => (error instanceof ServerError ? error.code : null)

/** Returns whether the failed request may nevertheless have been applied. */
export const mayHaveBeenApplied = (error: unknown): boolean =>
  error instanceof ServerError ? !error.hadNoEffect : !(error instanceof DisconnectedError) || error.wasSent

/** Wraps a client error in a `StoreError` with the matching `effect`. */
export function toStoreError(error: unknown): Error {
  if (error instanceof StoreError || error instanceof StoreUnsafeError) return error
  return new StoreError(`zookeeper: ${errorMessage(error)}`, mayHaveBeenApplied(error) ? 'unknown' : 'none', {
    cause: error,
  })
}
