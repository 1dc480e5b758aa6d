/** A Redis store in virtual time. Its scripts for leases, and WAIT, get no reply until the test gives one. */
import { ConnectionManager } from '../../../src/stores/redis/connection-manager.js'
import { KeySpace } from '../../../src/stores/redis/keys.js'
import { validateOptions } from '../../../src/stores/redis/options.js'
import { RedisStore } from '../../../src/stores/redis/store.js'
import { Subscriber } from '../../../src/stores/redis/subscriber.js'
import { NEVER_CANCELLED } from '../../../src/util/cancellation.js'
import { virtualEnvironment } from '../../../src/verification/simulation/virtual-environment.js'
import { plainClaim } from '../core/claims.js'

/** In place of a reply, this closes the connection. */
export const CLOSE = 'close'
/** An eighth of the TTL of the calls. */
export const STALL_MS = 125
const FIXED_REPLIES = { TIME: ['1', '0'], CONFIG: [] }

interface HeldCommand {
  readonly args: readonly string[]
  readonly socket: { isOpen: boolean }
  /** A text that begins with `-` is an error. Like a driver, this can deliver it after the connection has closed. */
  answer(reply: string): Promise<void>
}

export function withHeldReplies({ confirmMaster = undefined, ...options } = {}) {
  const env = virtualEnvironment('held replies')
  const settings = validateOptions({ environment: env, trustRestart: true, ...options })
  const keys = new KeySpace(settings.prefix)
  const sent: HeldCommand[] = []
  const server = { runId: 'abc', role: 'master', inspectionMs: 0 }
  const inspect = (command: string) =>
    ({ INFO: `run_id:${server.runId}\nrole:${server.role}\nmaxmemory_policy:noeviction`, ...FIXED_REPLIES })[command]
  const connect = (events) => {
    const socket = { isOpen: true }
    const send = (args, handler) => {
      const answer = (reply: string) => {
        if (reply === CLOSE) events.ended(new Error('connection reset'))
        else if (reply.startsWith('-')) handler.onError(new Error(reply.slice(1)))
        else handler.onReply(reply)
        return env.advance(0)
      }
      const describeServer = () => handler.onReply(inspect(args[0]) ?? null)
      if (args[0] === 'WAIT' || args[3]?.startsWith(keys.prefixes.lease)) sent.push({ args, socket, answer })
      else if (server.inspectionMs > 0) env.clock.timer(server.inspectionMs, describeServer)
      else describeServer()
    }
    const destroy = () => Object.assign(socket, { isOpen: false })
    return { driver: { send, destroy, keepProcessAlive() {} }, ready: Promise.resolve() }
  }
  const client = { location: 'redis', connect, confirmMaster }
  const connections = new ConnectionManager(client, settings, keys.counter)
  const mismatch = { onScript() {}, onLease() {} }
  // The first acquisitions then wait for the connection in one batch.
  settings.isAdmitted = true
  const store = new RedisStore(client, settings, keys, connections, new Subscriber(client, settings), mismatch)

  /** Starts a call. Its `result` is `pending`, the kind of its outcome, or the effect of its error. */
  async function call(method: string, { owner = 'ada', ttlMs = 8 * STALL_MS, ...more } = {}) {
    const held = { ...plainClaim(owner, { ttlMs }), fence: 7n, newOwner: 'heir' }
    const record = method === 'writeRecord' ? [{ value: 'v', retainMs: 1 }] : []
    const state = { result: 'pending' }
    store[method](held, ...record, { signal: new AbortController().signal, ...more }).then(
      ({ kind, isPresumed }) => Object.assign(state, { result: isPresumed ? 'presumed' : kind }),
      (error) => Object.assign(state, { result: `effect ${error.effect ?? error}` }),
    )
    await new Promise(setImmediate)
    return state
  }

  /** Lets the connection stall, and opens the next. */
  async function replace() {
    await env.advance(1_000)
    await connections.use(NEVER_CANCELLED)
  }

  return { env, server, context: { keys, settings, connections, mismatch }, connections, sent, call, replace }
}
