/** Adapts the dashboard to the two kinds of server. Neither reads a request's body, which a parser may have taken. */
import type { AllowUndefined } from '../util/allow-undefined.js'
import type { Dashboard } from './dashboard.js'
import type { DashboardOptions } from './options.js'

/** What the dashboard uses of a request of `node:http`, Express or Fastify. */
export interface NodeRequest {
  readonly method?: string | undefined
  readonly url?: string | undefined
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
}

/** What the dashboard uses of a response of `node:http`. */
export interface NodeResponse {
  readonly headersSent: boolean
  writeHead(status: number, headers: Record<string, string>): unknown
  end(body: string): unknown
}

type Access<R> = AllowUndefined<Pick<DashboardOptions<R>, 'canRead' | 'authorize'>>

export const toNodeHandler =
  <R extends NodeRequest>(dashboard: Dashboard, { canRead, authorize }: Access<R>) =>
  async (request: R, response: NodeResponse): Promise<void> => {
    const { method = 'GET', url = '', headers } = request
    const reply = await dashboard.respond({
      method,
      query: new URLSearchParams(url.replace(/^[^?]*/, '')),
      header: (name) => (headers[name] ?? (name === 'host' ? headers[':authority'] : undefined))?.toString(),
      canRead: () => canRead === 'checked-by-server' || canRead(request),
      authorize: () => authorize?.(request),
    })
    // The application's timeout may have answered meanwhile.
    if (response.headersSent) return
    response.writeHead(reply.status, reply.headers)
    response.end(method === 'HEAD' ? '' : reply.body)
  }

export const toFetchHandler =
  <R extends Request>(dashboard: Dashboard, { canRead, authorize }: Access<R>) =>
  async (request: R): Promise<Response> => {
    const { searchParams, host } = new URL(request.url)
    const { body, ...head } = await dashboard.respond({
      method: request.method,
      query: searchParams,
      header: (name) => request.headers.get(name) ?? (name === 'host' ? host : undefined),
      canRead: () => canRead === 'checked-by-server' || canRead(request),
      authorize: () => authorize?.(request),
    })
    return new Response(request.method === 'HEAD' ? null : body, head)
  }
