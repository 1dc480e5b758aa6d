/** Recognizes a Unix socket in the host or path of a SQL URL, where other libraries accept one. */
import { invalidUrl } from './url-parts.js'

/** Captures the host and path. They cannot contain `=`, so no misplaced password is quoted. */
const ADDRESS = /^\w+:\/\/(?:[^@/?#]*@)?([\w.:%/~+-]+)(?:\?[^@]*)?$/
const IN_HOST = /^%2F/i
/** A database's name can contain a slash, so other paths count only if they are absolute and follow no host. */
const SOCKET_PATH = /^\/\/.+\/|^[^/]*\/+(?:(?:var\/)?run\/postgresql(?::\d+)?(?:\/|$)|cloudsql\/[^/]*:)/
const SOCKET_FILE = /^[^/]*\/.+\/(?:.+\.sock|\.s\.PGSQL\.\d+)(?:\/|$)/
/** Anything else before the path may be credentials whose `@` is missing or encoded. */
const HOST = /^[\w.-]*(?::\d{1,5})?\//

/** The path would otherwise be taken for a database on another server. */
export function rejectMisplacedSocket(url: string, parameter: string): void {
  const [, address = ''] = ADDRESS.exec(url) ?? []
  if (address.length > 300) return
  const hasParameter = /[?&](?:host|socket|socketPath|unix_socket)=/.test(url)
  const isInPath = HOST.test(address) && (SOCKET_PATH.test(address) || SOCKET_FILE.test(address))
  if (IN_HOST.test(address) || (isInPath && !hasParameter))
    throw invalidUrl(url, `a Unix socket belongs in the parameter ${parameter}, and not in the host or the path`)
}
