/** Decides who may read the pages of `holdfast dashboard`. */
import { createHash, timingSafeEqual } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { decodePassword } from '../../connect/tls-files.js'
import { type Reply, textReply } from '../../dashboard/http.js'
import { fileProblem, readFileUpTo } from '../../util/read-file.js'
import { usageError } from '../exit.js'

/** A login must fit in the 16 KiB that Node.js allows for the headers of a request. */
const MAX_PASSWORD_FILE_BYTES = 8_192

const isLoopback = (host: string): boolean => /^(?:localhost|127(?:\.\d{1,3}){3}|::1|\[::1\])$/i.test(host)
const digest = (text: string): Buffer => createHash('sha256').update(text).digest()

function readPassword(path: string): string {
  let bytes: Buffer
  try {
    bytes = readFileUpTo(path, MAX_PASSWORD_FILE_BYTES)
  } catch (cause) {
    const why = fileProblem(cause)
    throw usageError(`cannot read ${path} (${why}); --password-file must name a file with the password`, { cause })
  }
  const password = decodePassword(path, bytes).replace(/(?<![\r\n])[\r\n]+$/, '')
  if (password.trim() === '' || /[\r\n]/.test(password))
    throw usageError(`--password-file ${path} must contain the password on one line, and nothing else`)
  return password
}

/** Returns a function that gives the reply to a request that must be refused. */
export function accessGuard(host: string, passwordFile?: string): (headers: IncomingHttpHeaders) => Reply | undefined {
  if (passwordFile === undefined) {
    if (!isLoopback(host))
      throw usageError(`other machines could read the dashboard on ${host}; add --password-file, or use 127.0.0.1`)
    // A web site can point its own name at 127.0.0.1. The port differs behind a tunnel.
    return (headers) =>
      isLoopback(headers.host?.replace(/:\d+$/, '') ?? '')
        ? undefined
        : textReply(403, 'Open this page as localhost. Another host name requires --password-file.\n')
  }
  const password = readPassword(passwordFile)
  // Spaces around the password are usually an accident, but may belong to it.
  const accepted = [password, password.trim()].map(digest)
  return ({ authorization = '' }) => {
    const credentials = Buffer.from(/^basic +(\S+)$/i.exec(authorization)?.[1] ?? '', 'base64').toString()
    const given = digest(credentials.replace(/^[^:]*:?/, ''))
    return accepted.some((each) => timingSafeEqual(given, each))
      ? undefined
      : textReply(401, 'A password is required.\n', { 'www-authenticate': 'Basic realm="holdfast", charset="UTF-8"' })
  }
}
