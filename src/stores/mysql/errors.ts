import { errorMessage } from '../../util/error-message.js'
import { forAudience } from '../../util/message-style.js'
import { hasStrayParameter, STRAY_PARAMETER_ADVICE } from '../../util/stray-parameter.js'
import { describeCertificateError, type TlsSettings } from '../shared/certificates.js'

/** Server error numbers. */
export const ERRNO = {
  recordChanged: 1020,
  tooManyConnections: 1040,
  databaseAccessDenied: 1044,
  accessDenied: 1045,
  noDatabaseSelected: 1046,
  unknownDatabase: 1049,
  serverShutdown: 1053,
  unknownColumn: 1054,
  parseError: 1064,
  noSuchThread: 1094,
  killDenied: 1095,
  unknownError: 1105,
  hostNotPrivileged: 1130,
  tableAccessDenied: 1142,
  columnAccessDenied: 1143,
  noSuchTable: 1146,
  unsafeUpdate: 1175,
  unknownVariable: 1193,
  tooManyUserConnections: 1203,
  lockWaitTimeout: 1205,
  deadlock: 1213,
  userLimitReached: 1226,
  privilegeRequired: 1227,
  notSupportedYet: 1235,
  optionPreventsStatement: 1290,
  unsupportedPreparedStatement: 1295,
  queryInterrupted: 1317,
  transactionInProgress: 1568,
  readOnlyTransaction: 1792,
  mustChangePassword: 1820,
  readOnlyMode: 1836,
  mustChangePasswordLogin: 1862,
  connectionKilled: 1927,
  statementTimeoutMariadb: 1969,
  statementTimeout: 3024,
  serverOffline: 3032,
  accountLocked: 3118,
  lockNowait: 3572,
  idleTimeout: 4031,
  accountLockedMariadb: 4151,
}

/** TiDB's own error numbers. */
export const TIDB_ERRNO = {
  selectForUpdateConflict: 8002,
  retryableCommit: 8022,
  schemaChanged: 8028,
  unsupportedType: 8108,
  writeConflict: 9007,
}

interface DriverError {
  readonly errno?: unknown
  readonly sqlState?: unknown
  readonly code?: unknown
}

/** The server closes the connection after these errors, so they count as connection failures. */
const FATAL = [ERRNO.serverShutdown, ERRNO.connectionKilled, ERRNO.serverOffline, ERRNO.idleTimeout]

/** Returns the number of a server error, or `null` for a connection or driver error. */
export function errnoOf(error: unknown): number | null {
  const { errno, sqlState } = (error ?? {}) as DriverError
  return typeof errno === 'number' && typeof sqlState === 'string' && !FATAL.includes(errno) ? errno : null
}

interface WrappedError {
  readonly cause?: unknown
  readonly message?: unknown
  readonly meta?: {
    readonly code?: unknown
    readonly driverAdapterError?: { readonly cause?: { readonly originalCode?: unknown } }
  }
}

/** Returns the server's error number, which Prisma and Vitess report in their own ways, or 0 if there is none. */
export function serverErrno(error: unknown, depth = 0): number {
  if (!error || depth > 3) return 0
  const { meta, message, cause } = error as WrappedError
  const reported =
    errnoOf(error) ??
    meta?.driverAdapterError?.cause?.originalCode ??
    meta?.code ??
    /\(errno (\d+)\) \(sqlstate /.exec(String(message))?.[1]
  return Number(reported) || serverErrno(cause, depth + 1)
}

export const isServerLimit = (error: unknown): boolean =>
  [ERRNO.tooManyConnections, ERRNO.tooManyUserConnections, ERRNO.userLimitReached].includes(serverErrno(error))

export const isReadOnlyError = (error: unknown): boolean =>
  [ERRNO.optionPreventsStatement, ERRNO.readOnlyTransaction, ERRNO.readOnlyMode].includes(errnoOf(error) ?? 0)

const PASSWORD = "the password has expired; set a new one with ALTER USER, and give it to all the account's clients"
const LOCKED = 'the account is locked; run ALTER USER … ACCOUNT UNLOCK'
const CONNECTION_USAGE =
  'with named locks, each process uses one connection, plus one per contended key, up to its connection limit'

const EXPLANATIONS: Readonly<Record<number, string>> = {
  [ERRNO.tooManyConnections]: `too many connections; raise max_connections (${CONNECTION_USAGE})`,
  [ERRNO.databaseAccessDenied]:
    'permission denied for the database; check its name, or ask an administrator to run the SQL that ' +
    '"holdfast schema --store URL" prints',
  [ERRNO.accessDenied]:
    'authentication failed: wrong user name or password. Correct the login, and in a URL percent-encode @, / and #',
  [ERRNO.unknownDatabase]: 'the database does not exist; create it, or correct its name',
  [ERRNO.hostNotPrivileged]: 'the server does not allow connections from this host; create an account for it',
  [ERRNO.tooManyUserConnections]: `too many user connections; raise max_user_connections (${CONNECTION_USAGE})`,
  [ERRNO.userLimitReached]:
    'the account has reached a resource limit; raise the one that the server names above its current value ' +
    `(${CONNECTION_USAGE})`,
  [ERRNO.optionPreventsStatement]: 'the server is read-only; connect to the primary',
  [ERRNO.mustChangePassword]: PASSWORD,
  [ERRNO.mustChangePasswordLogin]: PASSWORD,
  [ERRNO.accountLocked]: LOCKED,
  [ERRNO.accountLockedMariadb]: LOCKED,
}

const TLS: TlsSettings = {
  option: "the driver's ssl.",
  ca: 'ssl-ca=FILE',
  unverified: 'ssl=encrypt without ssl-ca',
  otherHost: "check only the issuer by replacing the URL's TLS mode with ssl=verify-ca",
}
/** The server denies a plain login to an account with REQUIRE SSL in the same words as a wrong password. */
const REQUIRED_TLS =
  'if the account (REQUIRE SSL) or the server requires TLS, set ssl-ca=FILE or ssl=encrypt in the URL'

/** Returns a human-readable message that omits the statement's values. */
export function describeError(error: unknown): string {
  const message = errorMessage(error)
  const isAboutDatabase = errnoOf(error) === ERRNO.unknownDatabase || errnoOf(error) === ERRNO.databaseAccessDenied
  if (isAboutDatabase && hasStrayParameter(message)) return `${message}; ${STRAY_PARAMETER_ADVICE}`
  const explanation = EXPLANATIONS[errnoOf(error) ?? 0]
  const text = explanation ? `${explanation} (${message})` : message
  if (errnoOf(error) === ERRNO.accessDenied || /insecure transport/.test(message)) return `${text}; ${REQUIRED_TLS}`
  if (explanation) return text
  if ((error as DriverError | null)?.code === 'HANDSHAKE_NO_SSL_SUPPORT')
    return `${message}; enable TLS on the server, or remove ssl`
  // OpenSSL uses the same words for the server's public key and the client's private one.
  if (/DECODER routines/.test(message))
    return `a key is empty or not PEM; check ${forAudience({
      library: "the file in the URL's server-public-key or ssl-key, or the driver's serverPublicKey or ssl.key",
      cli: "the file in the URL's server-public-key or ssl-key",
    })} (${message})`
  if (/needs the server's RSA public key/.test(message))
    return (
      'authentication failed: the password is wrong, or the server has not cached it and needs a secure connection ' +
      `to check it (caching_sha2_password). Enable TLS with ${forAudience({
        library:
          "the driver's ssl: { ca } (ssl-ca=FILE in a URL), or with ssl: { rejectUnauthorized: false } (ssl=encrypt) " +
          'if the server need not be verified; ' +
          'without TLS, set serverPublicKey. ' +
          "If a bundled application calls connect(), first pass 'mysql2/package.json' to registerDrivers() as well",
        cli: 'ssl-ca=FILE, or with ssl=encrypt if the server need not be verified',
      })}`
    )
  return describeCertificateError(error, TLS) ?? message
}
