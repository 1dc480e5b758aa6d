/** Requests and replies, independent of the server, and what protects them in a browser. */

export interface Visit {
  readonly method: string
  readonly query: URLSearchParams
  header(name: string): string | undefined
  canRead(): unknown
  authorize(): unknown
}

export interface Reply {
  readonly status: number
  readonly headers: Record<string, string>
  readonly body: string
}

const HEADERS = {
  'content-type': 'text/html; charset=utf-8',
  'cache-control': 'no-store',
  'content-security-policy':
    "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; " +
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
  'x-frame-options': 'DENY',
  'x-content-type-options': 'nosniff',
  'cross-origin-resource-policy': 'same-origin',
  // Under an application's `no-referrer`, the page's own forms would send `Origin: null`.
  'referrer-policy': 'same-origin',
}

export const reply = (status: number, body: string, headers?: Reply['headers']): Reply => ({
  status,
  headers: { ...HEADERS, ...headers },
  body,
})

export const textReply = (status: number, body: string, headers?: Reply['headers']): Reply =>
  reply(status, body, { 'content-type': 'text/plain; charset=utf-8', ...headers })

/** Returns the reply to a visitor who may not read. It is not a page, because that names the deployment. */
export async function refuseReader(visit: Visit): Promise<Reply | undefined> {
  try {
    const answer = await visit.canRead()
    if (answer === true) return undefined
    return textReply(403, answer ? 'canRead() must return true or false.\n' : 'You may not read this page.\n')
  } catch {
    return textReply(403, "The application's canRead() function threw an error.\n")
  }
}

/** Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback. A form on another site can set none of these. */
export function isSameOrigin({ header }: Visit): boolean {
  const site = header('sec-fetch-site')
  if (site !== undefined) return site === 'same-origin'
  const [, origin] = /^https?:\/\/(.+)$/.exec(header('origin') ?? '') ?? []
  const hosts = [header('host'), header('x-forwarded-host')?.split(',')[0]]
  return origin !== undefined && hosts.some((host) => host?.trim().toLowerCase() === origin)
}
