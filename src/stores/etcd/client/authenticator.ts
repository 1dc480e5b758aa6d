import type { Environment } from '../../../runtime/environment.js'
import { backoff } from '../../../util/backoff.js'
import type { Servers } from '../options.js'
import { isAuthDisabled, isWrongPassword } from './errors.js'
import { authenticateRequest, decodeAuthToken } from './messages.js'
import type { ProtoMessage } from './protobuf.js'

const RETRY = { baseMs: 250, capMs: 4_000 }

/** Obtains auth tokens for a client's connections. Backs off after a wrong password: each login costs a bcrypt hash. */
export class Authenticator {
  readonly #request: Buffer
  readonly #environment: Environment
  #rejection: { readonly error: unknown; readonly count: number; readonly retryAt: number } | null = null

  constructor({ username, password }: NonNullable<Servers['auth']>, environment: Environment) {
    this.#request = authenticateRequest(username, password)
    this.#environment = environment
  }

  /** Returns a token, or `null` if the server has authentication disabled. */
  async login(send: (request: Buffer) => Promise<ProtoMessage>): Promise<string | null> {
    const { clock, random } = this.#environment
    if (this.#rejection && clock.now() < this.#rejection.retryAt) throw this.#rejection.error
    try {
      const response = await send(this.#request)
      this.#rejection = null
      return decodeAuthToken(response)
    } catch (error) {
      if (isAuthDisabled(error)) return null
      if (isWrongPassword(error)) {
        const count = this.#rejection?.count ?? 0
        this.#rejection = { error, count: count + 1, retryAt: clock.now() + backoff(count, random.next(), RETRY) }
      }
      throw error
    }
  }
}
