/** Classifies connection and server errors, and converts them to `StoreError`. */

import { StoreError } from '../../../errors.js'
import { describeCertificateError } from '../../shared/certificates.js'
import { GrpcError } from './grpc.js'

// gRPC status codes: https://grpc.github.io/grpc/core/md_doc_statuscodes.html
const UNKNOWN = 2
const INVALID_ARGUMENT = 3
const NOT_FOUND = 5
const ALREADY_EXISTS = 6
const PERMISSION_DENIED = 7
const RESOURCE_EXHAUSTED = 8
const FAILED_PRECONDITION = 9
const OUT_OF_RANGE = 11
const UNIMPLEMENTED = 12
const UNAVAILABLE = 14
const UNAUTHENTICATED = 16

/** Statuses with which the server rejects a request without applying it. */
const REJECTIONS = [
  INVALID_ARGUMENT,
  NOT_FOUND,
  ALREADY_EXISTS,
  PERMISSION_DENIED,
  RESOURCE_EXHAUSTED,
  FAILED_PRECONDITION,
  OUT_OF_RANGE,
  UNIMPLEMENTED,
  UNAUTHENTICATED,
]

/** Tests the status and message of a `GrpcError`, which may be wrapped in a `StoreError`. */
function matches(error: unknown, status: number, text: RegExp): boolean {
  const cause = error instanceof StoreError ? error.cause : error
  return cause instanceof GrpcError && cause.status === status && text.test(cause.message)
}

/** The auth token has expired, or users or roles have changed since it was issued. */
export const isTokenInvalid = (error: unknown): boolean =>
  matches(error, UNAUTHENTICATED, /./) ||
  [INVALID_ARGUMENT, UNKNOWN].some((status) =>
    matches(error, status, /auth store is old|revision in header is old|user name is empty|invalid auth token/),
  )

/** The member cannot serve requests and did not apply this one, so it can be sent to another member. */
export const isLeaderless = (error: unknown): boolean => matches(error, UNAVAILABLE, /no leader|not started/)

/** The member is shutting down. It may already have proposed the request, which the others can still commit. */
export const isStopping = (error: unknown): boolean => matches(error, UNAVAILABLE, /server stopped/)

/** Some releases report a failed check for the root role with the status UNKNOWN. */
export const isDenied = (error: unknown): boolean =>
  matches(error, PERMISSION_DENIED, /./) || matches(error, UNKNOWN, /permission denied/)

export const isWrongPassword = (error: unknown): boolean => matches(error, INVALID_ARGUMENT, /authentication failed/)

export const isAuthDisabled = (error: unknown): boolean =>
  error instanceof GrpcError && /not enabled/.test(error.message)

/** The requested revision has been removed by compaction. */
export const isCompacted = (error: unknown): boolean => matches(error, OUT_OF_RANGE, /has been compacted/)

export const isLeaseNotFound = (error: unknown): boolean => matches(error, NOT_FOUND, /lease not found/)

/** The server refused the request because of its size or content. */
export const isRejected = (error: unknown): boolean =>
  isDenied(error) || matches(error, INVALID_ARGUMENT, /too many operations|request is too large/)

/** The storage quota is exceeded. etcd may apply the first write that exceeds it and still report this error. */
const isFull = (error: unknown): boolean => matches(error, RESOURCE_EXHAUSTED, /space exceeded/)

/** The server has examined the request and rejected it, as opposed to timing out or being unavailable. */
export const isRefusal = (error: unknown): boolean => error instanceof GrpcError && REJECTIONS.includes(error.status)

const effectOf = (error: unknown): 'none' | 'unknown' =>
  error instanceof GrpcError && ((isRefusal(error) && !isFull(error)) || isLeaderless(error)) ? 'none' : 'unknown'

export const toStoreError = (location: string, error: unknown): StoreError =>
  error instanceof StoreError
    ? error
    : new StoreError(`${location}: ${describeError(error)}`, effectOf(error), { cause: error })

/** Codes for a connection that closed before the HTTP/2 handshake. Callers can see the values as `cause.code`. */
export const NO_HANDSHAKE = 'UNHEARD'
export const NO_TLS_HANDSHAKE = 'UNHEARD_TLS'

/** Describes an error, adding a remedy for common configuration mistakes. */
function describeError(error: unknown): string {
  const { code, message } = error as { code?: string; message: string }
  if (error instanceof GrpcError) return describeGrpcError(error)
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG' || code === NO_TLS_HANDSHAKE)
    return (
      'TLS handshake failed: the server does not use TLS or is not etcd, or has refused the client certificate; ' +
      'to connect without TLS, use etcd:// in a store URL, or http:// with etcdStore()'
    )
  if (code === 'ERR_HTTP2_ERROR' || code === NO_HANDSHAKE || /Protocol error/.test(message))
    return 'the server is not etcd, or requires TLS (use etcds:// in a store URL, or https:// with etcdStore())'
  return describeCertificateError(error) ?? message.replace(/^etcdserver: /, '')
}

function describeGrpcError({ status, message }: GrpcError): string {
  const text = message.replace(/^etcdserver: /, '')
  if (/space exceeded/.test(text))
    return `the database is full (${text}); compact and defragment it, then run etcdctl alarm disarm`
  if (/too many requests/.test(text))
    return `the server is overloaded (${text}): it has over 5,000 writes left to apply; reduce the load on the cluster`
  if (/too many operations/.test(text)) return `${text}; raise etcd's --max-txn-ops`
  if (/request is too large/.test(text)) return `${text}; raise etcd's --max-request-bytes`
  if (/authentication failed/.test(text)) return 'authentication failed: wrong user name or password'
  if (/user name is empty/.test(text)) return 'authentication required: provide a user name and password'
  if (status === PERMISSION_DENIED) return `${text}; grant the user read and write permission on the store's key prefix`
  if (status === UNIMPLEMENTED)
    return `the server does not support this request (${text}); etcd 3.4 or later is required`
  return text
}
