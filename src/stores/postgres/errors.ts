import { errorMessage } from '../../util/error-message.js'
import { hasStrayParameter, STRAY_PARAMETER_ADVICE } from '../../util/stray-parameter.js'
import { markStarting } from '../../util/trial.js'
import { describeCertificateError, type TlsSettings } from '../shared/certificates.js'

export const SQLSTATE = {
  featureNotSupported: '0A000',
  readOnlyTransaction: '25006',
  unknownPreparedStatement: '26000',
  invalidSchemaName: '3F000',
  insufficientPrivilege: '42501',
  undefinedColumn: '42703',
  undefinedObject: '42704',
  undefinedFunction: '42883',
  undefinedTable: '42P01',
  duplicatePreparedStatement: '42P05',
  outOfMemory: '53200',
  tooManyConnections: '53300',
  notInPrerequisiteState: '55000',
  lockNotAvailable: '55P03',
  queryCanceled: '57014',
  idleSessionTimeout: '57P05',
}

/** Returns the SQLSTATE of a server error, or `null` for a connection or driver error. */
export function sqlStateOf(error: unknown): string | null {
  const { code, severity } = (error ?? {}) as { code?: unknown; severity?: unknown }
  return typeof code === 'string' && /^[0-9A-Z]{5}$/.test(code) && severity !== undefined ? code : null
}

interface DriverError {
  readonly code?: unknown
  readonly cause?: unknown
  readonly meta?: {
    readonly code?: unknown
    readonly driverAdapterError?: { readonly cause?: { readonly originalCode?: unknown } }
  }
}

/** Returns the SQLSTATE or system code of an error or of its causes. Prisma keeps it in `meta`. */
export function codeOf(error: unknown, depth = 3): string {
  const { code, meta, cause } = (error ?? {}) as DriverError
  const found = meta?.driverAdapterError?.cause?.originalCode ?? meta?.code ?? code
  // P2034 is Prisma's code for both kinds of conflict.
  if (typeof found === 'string') return found === 'P2034' ? '40001' : found
  return depth > 0 ? codeOf(cause, depth - 1) : ''
}

export const isServerLimit = (error: unknown): boolean =>
  [SQLSTATE.outOfMemory, SQLSTATE.tooManyConnections].includes(codeOf(error))

export const markIfStarting = <E>(error: E): E => (codeOf(error) === '57P03' ? markStarting(error) : error)

const STANDBYS_FIRST = 'on the standbys first, as docs/reference/errors.md#holdfast_server_limit explains'

const EXPLANATIONS: Readonly<Record<string, string>> = {
  '28P01':
    'authentication failed: wrong user name or password. Correct the login, and in a URL percent-encode @, / and #',
  '28000': 'authentication failed: check the role and pg_hba.conf',
  '3D000': 'the database does not exist; create it, or correct its name',
  '53300':
    'too many connections; raise the CONNECTION LIMIT of the role or database, ' +
    `or raise max_connections, ${STANDBYS_FIRST}`,
  '53200': `the lock table is full; raise max_locks_per_transaction, ${STANDBYS_FIRST}`,
  '53100': "the server's disk is full; free some space",
  '57P03': 'the server is starting up or shutting down; retry later',
  '25006': 'the server is read-only; connect to the primary',
  '57P01': 'an administrator terminated the session, or the server is shutting down',
  '57P02': 'the server has crashed',
  [SQLSTATE.idleSessionTimeout]: 'the server closed the session after its idle timeout',
}

const TLS: TlsSettings = { option: "the driver's ssl.", ca: 'sslrootcert=FILE', unverified: 'sslmode=no-verify' }

/** Returns a human-readable message that omits the statement's values. */
export function describeError(error: unknown): string {
  const message = errorMessage(error)
  const explanation = EXPLANATIONS[sqlStateOf(error) ?? '']
  if (sqlStateOf(error) === '3D000' && hasStrayParameter(message)) return `${message}; ${STRAY_PARAMETER_ADVICE}`
  // The server may only accept this role over TLS.
  if (explanation && /^no pg_hba\.conf entry.*(?:no encryption|SSL off)/.test(message))
    return `${explanation} (${message}); if the server requires TLS, set sslmode=verify-full in the URL`
  if (/no PostgreSQL user name/.test(message))
    return `${message}; name the user, as in postgres://user:password@host/database`
  if (explanation) return `${explanation} (${message})`
  if (/client password must be a string/.test(message))
    return 'authentication failed: the server requires a password; put it in the URL or in PGPASSWORD'
  // These are pg's messages for data that it cannot parse.
  if (/^received (?:unexpected .* from backend|invalid response)/i.test(message))
    return `the address is not a PostgreSQL server (${message}); check the host and port`
  if (/does not support SSL/.test(message)) return `${message}; enable TLS on the server, or remove ssl (sslmode)`
  return describeCertificateError(error, TLS) ?? message
}

/** The driver prepares each statement once per connection, so these errors show that the backend is shared. */
export const isPreparedStatementError = (error: unknown): boolean =>
  [SQLSTATE.duplicatePreparedStatement, SQLSTATE.unknownPreparedStatement].includes(sqlStateOf(error) ?? '')
