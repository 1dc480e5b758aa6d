import { FenceScopeError, LeaseError, StaleFenceError } from '../../errors.js'
import * as check from '../../util/validate.js'
import type { Fenced } from '../fenced.js'
import { HEADER, readFencingToken } from './header.js'

/** What remembers the highest fence: every guard of this package does, and a service that restarts needs one that lasts. */
export interface FenceKeeper {
  advance(lease: Fenced): unknown
}

export interface HttpGuardOptions {
  /**
   * The lease that a request must come from: its key, or what names it for each request. Otherwise refused with 400. Default: whatever key the
   * header names, so that clients are trusted to name the right one.
   */
  readonly key?: string | ((request: { readonly method: string; readonly url: string }) => string)
  /** Requests that need no fence. Default `GET`, `HEAD`, `OPTIONS`. */
  readonly exempt?: readonly string[]
  /** Told when `node` could not look at the fences, and has answered 503. The others hand errors to their framework. */
  readonly onError?: (error: unknown) => void
}

interface NodeRequest {
  readonly method?: string | undefined
  readonly url?: string | undefined
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
}
interface NodeResponse {
  writeHead(status: number, headers: Record<string, string>): unknown
  end(body: string): unknown
}
interface FastifyReply {
  code(status: number): FastifyReply
  headers(headers: Record<string, string>): FastifyReply
  send(body: string): unknown
}
interface HonoContext {
  readonly req: { readonly raw: Request }
}

export interface HttpGuard {
  /** For `node:http`: resolves with false after it has answered the request itself. */
  node(request: NodeRequest, response: NodeResponse): Promise<boolean>
  /** Middleware: `app.use(guard.express)`. */
  readonly express: (request: NodeRequest, response: NodeResponse, next: (error?: unknown) => void) => void
  /** A hook: `app.addHook('preHandler', guard.fastify)`. */
  readonly fastify: (request: NodeRequest, reply: FastifyReply) => Promise<unknown>
  /** Middleware: `app.use(guard.hono)`. */
  readonly hono: (context: HonoContext, next: () => Promise<void>) => Promise<Response | undefined>
  /** What an accepted request carries, for a guard around its writes; `null` for those that need none. */
  fencedOf(request: object): Fenced | null
}

interface Refusal {
  readonly status: number
  readonly headers: Record<string, string>
  readonly body: string
}

/**
 * Refuses requests of former holders: 409 with the current fence, and 400 for a header that is missing or makes no sense. A request that is sent
 * again later, by whatever proxy, still carries its old fence.
 *
 * The dangerous case: a request that was accepted and is then slow. It may still write after a later one. Where that matters, let its writes carry
 * the fence too: `guard.write(http.fencedOf(request), …)`.
 * @param keeper such as `postgresGuard(pool)`: it must outlive restarts, and be the same for all servers.
 */
export function httpGuard(keeper: FenceKeeper, options: HttpGuardOptions = {}): HttpGuard {
  if (typeof keeper?.advance !== 'function') throw new TypeError('httpGuard takes a guard, such as postgresGuard(pool)')
  check.knownOptions('httpGuard', options, ['key', 'exempt', 'onError'])
  const { key, exempt = ['GET', 'HEAD', 'OPTIONS'], onError } = options
  if (typeof key !== 'function' && key !== undefined) check.key(key)
  const accepted = new WeakMap<object, Fenced>()

  /** `null`: it may go on. */
  async function judge(request: object, method: string, url: string, value: unknown): Promise<Refusal | null> {
    if (exempt.includes(method)) return null
    if (value === undefined || value === null) return refusal(400, 'this request needs the header Fencing-Token')
    const fenced = typeof value === 'string' ? readFencingToken(value) : null
    if (!fenced) return refusal(400, 'the header Fencing-Token must be one, such as: 1766000000000000; key=nightly')
    const expected = typeof key === 'function' ? key({ method, url }) : key
    if (expected !== undefined && fenced.key !== expected)
      return refusal(400, `this request needs a fence of the lease ${JSON.stringify(expected)}`)
    try {
      await keeper.advance(fenced)
    } catch (error) {
      if (error instanceof StaleFenceError) return refusal(409, error, { [HEADER]: String(error.current) })
      if (error instanceof FenceScopeError) return refusal(409, error)
      if (error instanceof RangeError) return refusal(400, error.message)
      throw error
    }
    accepted.set(request, fenced)
    return null
  }

  const ofNode = (request: NodeRequest) =>
    judge(request, request.method ?? '', request.url ?? '', request.headers[HEADER])

  async function answer(request: NodeRequest, response: NodeResponse): Promise<boolean> {
    const refused = await ofNode(request)
    if (!refused) return true
    response.writeHead(refused.status, refused.headers)
    response.end(refused.body)
    return false
  }

  return {
    node: (request, response) =>
      answer(request, response).catch((error) => {
        onError?.(error)
        // A listener of node:http that rejects would end the process.
        const { status, headers, body } = refusal(503, 'the fences cannot be looked at now')
        response.writeHead(status, headers)
        response.end(body)
        return false
      }),
    express: (request, response, next) => void answer(request, response).then((goesOn) => goesOn && next(), next),
    async fastify(request, reply) {
      const refused = await ofNode(request)
      return refused ? reply.code(refused.status).headers(refused.headers).send(refused.body) : undefined
    },
    async hono(context, next) {
      const { raw } = context.req
      const refused = await judge(raw, raw.method, raw.url, raw.headers.get(HEADER))
      if (refused) return new Response(refused.body, refused)
      await next()
      return undefined
    },
    fencedOf: (request) => accepted.get(request) ?? null,
  }
}

function refusal(status: number, why: string | LeaseError, headers: Record<string, string> = {}): Refusal {
  const body = why instanceof LeaseError ? why : { message: why }
  return { status, headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) }
}
