/** What an error of the connection or of the server means. */
import { StoreError } from '../../errors.js'
import { GrpcError } from './grpc.js'

/** Words of gRPC for what went wrong: https://grpc.github.io/grpc/core/md_doc_statuscodes.html */
const [UNKNOWN, INVALID, DENIED, EXHAUSTED, PRECONDITION, UNAVAILABLE, UNAUTHENTICATED] = [2, 3, 7, 8, 9, 14, 16]
/** The server looked at the request and refused it: nothing was done. */
const REFUSALS = [INVALID, 5, 6, DENIED, EXHAUSTED, PRECONDITION, 11, 12, UNAUTHENTICATED]

/** What the server said may stand behind what we say of it. */
function says(error: unknown, status: number, text: RegExp): boolean {
  const told = error instanceof StoreError ? error.cause : error
  return told instanceof GrpcError && told.status === status && text.test(told.message)
}

/** The token has run out, or the users were changed since. */
export const isLoggedOut = (error: unknown): boolean =>
  says(error, UNAUTHENTICATED, /./) ||
  [INVALID, UNKNOWN].some((status) =>
    says(error, status, /auth store is old|revision in header is old|user name is empty|invalid auth token/),
  )

/** This member can do nothing now, and did nothing; another may. */
export const isLeaderless = (error: unknown): boolean => says(error, UNAVAILABLE, /no leader|not started/)

/** The member is shutting down. It may already have proposed the request, which the others can still commit. */
export const isStopping = (error: unknown): boolean => says(error, UNAVAILABLE, /server stopped/)

/** Some releases report a failed check for the root role with the status UNKNOWN. */
export const isDenied = (error: unknown): boolean =>
  says(error, DENIED, /./) || says(error, UNKNOWN, /permission denied/)

export const isWrongPassword = (error: unknown): boolean => says(error, INVALID, /authentication failed/)

export const isAuthDisabled = (error: unknown): boolean =>
  error instanceof GrpcError && /not enabled/.test(error.message)

/** Asked for what was there at a revision that it has forgotten. */
export const isCompacted = (error: unknown): boolean => says(error, 11, /has been compacted/)

export const isLeaseGone = (error: unknown): boolean => says(error, 5, /lease not found/)

/** A full server may have done what it then refuses: it looks at its space before, and at the answer after. */
const isFull = (error: unknown): boolean => says(error, EXHAUSTED, /space exceeded/)

export const effectOf = (error: unknown): 'none' | 'unknown' =>
  error instanceof GrpcError && ((REFUSALS.includes(error.status) && !isFull(error)) || isLeaderless(error))
    ? 'none'
    : 'unknown'

export const refusal = (place: string, error: unknown): StoreError =>
  error instanceof StoreError ? error : new StoreError(`${place}: ${textOf(error)}`, effectOf(error), { cause: error })

/** Codes of connections that ended before the first word of the other end, without TLS and with it. */
export const UNHEARD = 'UNHEARD'
export const UNHEARD_TLS = 'UNHEARD_TLS'

/** For people. */
export function textOf(error: unknown): string {
  const { code, message } = error as { code?: string; message: string }
  if (error instanceof GrpcError) return meaning(error)
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG' || code === UNHEARD_TLS)
    return 'it does not speak TLS, or is no etcd: for one without TLS use http:// (etcd:// on the command line)'
  if (code === 'ERR_HTTP2_ERROR' || code === UNHEARD || /Protocol error/.test(message))
    return 'what answers there is no etcd, or expects TLS (https://; etcds:// on the command line)'
  if (/self.signed|unable to (get|verify)|UNABLE_TO|SELF_SIGNED/i.test(`${code} ${message}`))
    return `its certificate is not trusted (${message}): give the authority that signed it (tls.ca)`
  return message.replace(/^etcdserver: /, '')
}

function meaning({ status, message }: GrpcError): string {
  const text = message.replace(/^etcdserver: /, '')
  if (/space exceeded/.test(text))
    return `it is full and takes no writes (${text}): compact and defragment it, then disarm its alarm (etcdctl alarm disarm)`
  if (/authentication failed/.test(text)) return 'the user name or the password is wrong'
  if (/user name is empty/.test(text)) return 'it wants a user name and a password'
  if (status === DENIED) return `this user has no right to these keys (${text})`
  if (status === 12) return `it does not know this request (${text}): etcd 3.4 or later is needed`
  return text
}
