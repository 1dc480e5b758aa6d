/** What an error of `mysql2` means. */

interface Told {
  readonly errno?: unknown
  readonly sqlState?: unknown
  readonly code?: unknown
}

/** These come ahead of the end of the connection: shutting down, killed, silent for too long. */
const LAST_WORDS = [1053, 1927, 3032, 4031]

/** The number by which the server says what is wrong, or `null`: a broken connection, the library's own error. */
export function numberOf(error: unknown): number | null {
  const { errno, sqlState } = (error ?? {}) as Told
  return typeof errno === 'number' && typeof sqlState === 'string' && !LAST_WORDS.includes(errno) ? errno : null
}

const PASSWORD =
  "this user's password has expired: give it a new one (ALTER USER … IDENTIFIED BY …), or one that does not expire (PASSWORD EXPIRE NEVER)"
const LOCKED = 'this user is locked: ALTER USER … ACCOUNT UNLOCK'
const EACH =
  'each process takes a connection, and one more for each key that it waits for, or got by waiting, up to its connection limit'

const MEANINGS: Readonly<Record<number, string>> = {
  1040: `it has too many clients: raise max_connections (${EACH})`,
  1044: 'this user may not use this database',
  1045: 'the user name or the password is wrong',
  1049: 'there is no such database',
  1130: 'it does not let this host in',
  1203: `this user has too many connections: raise max_user_connections (${EACH})`,
  1226: `this user has used up what it may: raise that, with ALTER USER … WITH MAX_USER_CONNECTIONS 100, say (${EACH})`,
  1290: 'it is read-only',
  1820: PASSWORD,
  1862: PASSWORD,
  3118: LOCKED,
  4151: LOCKED,
}

/** For people, without what the statement carried. */
export function textOf(error: unknown): string {
  const message = error instanceof Error ? messageOf(error) : String(error)
  const meaning = MEANINGS[numberOf(error) ?? 0]
  if (meaning) return `${meaning} (${message})`
  return (error as Told | null)?.code === 'HANDSHAKE_NO_SSL_SUPPORT'
    ? `${message}: leave ssl out, or switch it on there`
    : message
}

const messageOf = (error: Error): string =>
  error.message === '' && error instanceof AggregateError ? error.errors.map(textOf).join('; ') : error.message
