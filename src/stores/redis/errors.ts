/** Normalizes replies and errors across drivers and protocol versions (B107). */

import { StoreError } from '../../errors.js'
import { errorMessage } from '../../util/error-message.js'
import { forAudience } from '../../util/message-style.js'
import { redactText } from '../../util/redact.js'
import { markSilence, silenceOf } from '../../util/timeout-error.js'
import { markStarting } from '../../util/trial.js'
import { escapeGlob } from './keys.js'
import { shardsObstacle } from './obstacles.js'
import { describeTlsError } from './tls.js'

/** Converts a reply to a string. Depending on the driver, it arrives as a string, a buffer or a number. */
export function replyToText(reply: unknown): string {
  if (typeof reply === 'string') return reply
  if (typeof reply === 'number' || typeof reply === 'bigint') return String(reply)
  if (reply instanceof Uint8Array) return Buffer.from(reply.buffer, reply.byteOffset, reply.byteLength).toString()
  // Verbatim strings and type mappings produce String objects.
  if (reply instanceof String) return String(reply)
  throw invalidResponseError(reply)
}

export function replyToList(reply: unknown): readonly unknown[] {
  if (Array.isArray(reply)) return reply
  if (reply instanceof Map) return [...reply].flat()
  if (reply instanceof Set) return [...reply]
  if (typeof reply === 'object' && reply !== null && !(reply instanceof Error)) return Object.entries(reply).flat()
  throw invalidResponseError(reply)
}

/** Creates the error for a malformed reply. The command may or may not have been executed. */
export function invalidResponseError(reply: unknown): StoreError {
  const shown = typeof reply === 'string' ? JSON.stringify(redactText(reply).slice(0, 60)) : typeof reply
  return new StoreError(
    `invalid response from the server (${shown}). Check that it is Redis and that no proxy alters replies`,
    'unknown',
  )
}

/** Returns the code of a Redis error reply, such as NOAUTH, or `null` for a network or driver error. */
export function serverErrorCode(error: unknown): string | null {
  if (error instanceof StoreError) return serverErrorCode(error.cause)
  return error instanceof Error ? (/^-?([A-Z][A-Z0-9_]+)(?: |$)/.exec(error.message)?.[1] ?? null) : null
}

export function redactedMessage(error: unknown): string {
  const message = errorMessage(error)
  // Replace parser errors, which misleadingly suggest reporting a driver bug.
  if (/^(?:Unknown RESP type|Protocol error)/.test(message))
    return 'invalid response: the endpoint is not a Redis server. Check the host and port'
  // Redis echoes the arguments of an unknown command, which can include owner tokens and passwords.
  return message.replace(/, with args beginning with:.*/s, '')
}

/** Copies a driver error without its attached command, which can contain owner tokens and passwords. */
export function redactError(error: unknown): Error {
  if (error instanceof StoreError) return error
  const name = error instanceof Error ? error.name : 'Error'
  const redacted = Object.assign(new Error(redactedMessage(error)), { name })
  const silence = silenceOf(error)
  if (silence) markSilence(redacted, silence)
  if (['LOADING', 'BUSY', 'TRYAGAIN'].includes(serverErrorCode(error) ?? '')) markStarting(redacted)
  const code = typeof error === 'object' && error !== null && 'code' in error ? error.code : undefined
  return code === undefined ? redacted : Object.assign(redacted, { code })
}

const DEMOTED: ReadonlySet<string> = new Set(['READONLY', 'MASTERDOWN'])

/** Whether the error shows that the server has become a replica and must be inspected again. */
export const isDemoted = (error: unknown): boolean => DEMOTED.has(serverErrorCode(error) ?? '')

/** Whether a command was rejected as unauthenticated. Long commands get a protocol error instead of NOAUTH. */
export const isLoggedOut = (error: unknown): boolean =>
  serverErrorCode(error) === 'NOAUTH' ||
  (error instanceof Error && error.message.includes('Protocol error: unauthenticated'))

/** Whether a command was rejected because its keys are in different hash slots. Proxies word this differently. */
export const isCrossSlot = (error: unknown): boolean =>
  serverErrorCode(error) !== null && /CROSSSLOT|keys must in same slot/.test(errorMessage(error))

/** In `redis://secret@host`, the secret is a user name. */
const IN_URL = 'in a URL, a password follows a colon, as in redis://:password@host'

/** Errors that Redis returns without executing the command. Others may come from a proxy or follow a write. */
const REJECTIONS: Readonly<Record<string, string>> = {
  LOADING: 'the server is still loading its data; retry later',
  BUSY: 'the server is busy running another script; retry later',
  READONLY: 'the server is a read-only replica; connect to the master',
  OOM: 'the server is out of memory; free memory or raise maxmemory',
  MISCONF: 'the server cannot save to disk and rejects writes; check its log',
  NOREPLICAS: 'fewer replicas are connected than min-replicas-to-write requires; restore the replicas',
  MASTERDOWN: 'the server is a replica that has lost its master; connect to the master',
  CLUSTERDOWN: 'the cluster is down; run redis-cli --cluster check',
  MOVED: 'the key belongs to another cluster node',
  ASK: 'the key is migrating to another cluster node',
  TRYAGAIN: 'the slot of this lease is migrating between cluster nodes; retry later',
  NOAUTH: `authentication failed: the server requires a password; ${IN_URL}`,
  WRONGPASS: `authentication failed: check the username and password; ${IN_URL}`,
  NOPERM: 'permission denied; see the required ACL rules in docs/stores/redis.md',
  NOSCRIPT: "the script is not in the server's script cache",
  WRONGTYPE:
    'the key contains a value of another type; holdfast needs a prefix that no other program uses. ' +
    'To change the prefix, follow docs/stores/changing-stores.md',
}

/** Refusals of a new connection that have only the generic code ERR. */
const LOGIN_REMEDIES: readonly (readonly [RegExp, string])[] = [
  [/DB index is out of range|SELECT is not allowed/, 'use a database that the server has, such as 0'],
  [/without any password configured|no password is set/, 'remove the password, or check that this is the right server'],
  [/unknown command .SENTINEL/i, "this is not a sentinel; use the sentinel's port (usually 26379), or redis://"],
  [/max number of clients/, 'close other clients, or raise maxclients'],
]

/** Explains why a connection closed. `hasReplied` is whether the server had ever replied on it. */
export function describeDisconnect(error: unknown, hasReplied: boolean): string {
  const message = redactedMessage(error)
  const meaning = REJECTIONS[serverErrorCode(error) ?? '']
  if (meaning) return `${meaning} (${message})`
  const remedy = LOGIN_REMEDIES.find(([pattern]) => pattern.test(message))?.[1]
  if (remedy) return `${message}; ${remedy}`
  const tlsError = describeTlsError(message)
  if (tlsError !== null) return tlsError
  if (hasReplied || !/^(?:read|write) E|closed/.test(message)) return message
  return (
    `connection closed before the first reply (${message}). ` +
    'If you connect through a proxy or a forwarded port, check that Redis is running behind it. ' +
    'If the proxy accepts only some commands, as twemproxy does, connect to Redis directly. ' +
    'Otherwise check the port, the TLS settings, any client certificate, and the maxclients limit of the server'
  )
}

/** A sentinel has its own credentials, which a URL's password does not set. */
export function describeSentinelFailure(error: unknown): string {
  if (!['NOAUTH', 'WRONGPASS'].includes(serverErrorCode(error) ?? '')) return describeDisconnect(error, false)
  const settings = forAudience({
    library: "sentinel-password-file in the URL, or the client's sentinelPassword or sentinelClientOptions",
    cli: 'sentinel-password-file=/path in the URL',
  })
  const advice = `give the sentinel's own password with ${settings}, and check that the file is not empty`
  return `authentication failed: ${advice} (${redactedMessage(error)})`
}

/** The server of a connection, and the prefix of the store's keys and channels. */
interface Origin {
  readonly location: string
  readonly prefix: string
}

/**
 * Converts the failure of a command to a StoreError. The effect is `none` only for a known rejection. A script error
 * may follow a write, and a network error or a proxy's ERR leaves the outcome unknown (B054, B099).
 */
export function toStoreError(error: unknown, { location, prefix }: Origin): StoreError {
  if (error instanceof StoreError) return error
  const message = redactedMessage(error)
  const code = serverErrorCode(error)
  if (code === null) return new StoreError(`${location}: ${message}`, 'unknown', { cause: redactError(error) })
  const options = { cause: redactError(error) }
  if (code === 'NOPERM')
    return new StoreError(`${location}: ${describePermissionError(null, message, prefix)}`, 'none', options)
  const meaning = isCrossSlot(error) ? `the server ${shardsObstacle()}` : REJECTIONS[code]
  const effect = meaning === undefined || message.includes('script:') ? 'unknown' : 'none'
  return new StoreError(`${location}: ${meaning ?? 'the command failed'} (${message})`, effect, options)
}

/** Creates the error for a command that failed inside a script. The lease is written last, so the effect is `none`. */
export function scriptCommandError(command: string, message: string, { location, prefix }: Origin): StoreError {
  const cause = redactError(new Error(message))
  const denied = /NOPERM|can't run this command|can't access at least one of the keys/.test(message)
  const meaning = REJECTIONS[serverErrorCode(cause) ?? '']
  const text = denied
    ? describePermissionError(command, message, prefix)
    : `${command} failed${meaning ? `: ${meaning}` : ''} (${message})`
  return new StoreError(`${location}: ${text}`, 'none', { cause })
}

/** Names the missing permission. `command` is needed because errors inside scripts do not always include it. */
function describePermissionError(command: string | null, message: string, prefix: string): string {
  const named = command ?? /the '([^']+)' command/.exec(message)?.[1]?.toUpperCase() ?? null
  const action = named ?? 'a command'
  const target = /\bkeys?\b/.test(message) ? " on the store's keys" : ''
  const sign = target ? '~' : /\bchannels?\b/.test(message) ? '&' : null
  const rule = sign ? `The user needs the pattern ${sign}${escapeGlob(prefix)}:*. ` : ''
  const remedy = `${rule}See the required ACL rules in docs/stores/redis.md`
  return `permission denied for ${action}${target} (${message}). ${remedy}`
}
