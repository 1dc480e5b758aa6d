/** Recognizes a Unix socket in the host or path of a SQL URL, where other libraries accept one. */
import { decode, formatQuery, invalidUrl } from './url-parts.js'

/** Captures the host and path, and the `?`. They cannot contain `=`, so no misplaced password is quoted. */
const ADDRESS = /^\w+:\/\/(?:[^@/?#]*@)?([\w.:%/~+-]+)(?:(\?)[^@]*)?$/
const IN_HOST = /^(%2F[^/]*?)(?::(\d+))?(\/[^/]*)?$/i
/** A database's name can contain a slash, so other paths count only if they are absolute and follow no host. */
const SOCKET_PATH = /^\/\/.+\/|^[^/]*\/+(?:(?:var\/)?run\/postgresql(?::\d+)?(?:\/|$)|cloudsql\/[^/]*:)/
const SOCKET_FILE = /^[^/]*\/.+\/(?:.+\.sock|\.s\.PGSQL\.\d+)(?:\/|$)/
/** Anything else before the path may be credentials whose `@` is missing or encoded. */
const HOST = /^[\w.-]*(?::\d{1,5})?\//
const PORT = /:(\d+)(?=\/|$)/
const WITHOUT_DATABASE = /(?:\.sock|\/run\/postgresql|\.s\.PGSQL\.\d+|:[^/]*)$/

/**
 * The advice replaces only a part of the URL. With a whole example, a user would drop `locks=table`, and so take other
 * locks than the remaining processes.
 * @param toParameters Returns the parameters that select the socket.
 */
export function rejectMisplacedSocket(
  url: string,
  toParameters: (path: string, port: string | undefined) => Record<string, string | undefined>,
): void {
  const [, address = '', mark = ''] = ADDRESS.exec(url) ?? []
  if (address.length > 300) return
  const hasParameter = /[?&](?:host|socket|socketPath|unix_socket)=/.test(url)
  const [socket, port, database = '/DATABASE'] =
    IN_HOST.exec(address)?.slice(1) ?? (hasParameter ? [] : splitPath(address))
  if (socket === undefined) return
  const replacement = database + formatQuery(toParameters(decode(url, socket), port)) + (mark && '&')
  throw invalidUrl(url, `a Unix socket belongs in a parameter; replace "${address}${mark}" with "${replacement}"`)
}

/** Returns the socket, the port, and the database with its slash. */
function splitPath(address: string): (string | undefined)[] {
  if (!HOST.test(address) || !(SOCKET_PATH.test(address) || SOCKET_FILE.test(address))) return []
  const port = PORT.exec(address)?.[1]
  const path = address
    .replace(PORT, '')
    .replace(/^[^/]*\/+/, '/')
    .replace(/\/$/, '')
  const slash = path.lastIndexOf('/')
  return WITHOUT_DATABASE.test(path) ? [path, port] : [path.slice(0, slash), port, path.slice(slash)]
}
