/** A proxy that gives a real Redis server the restrictions of hosted services that its configuration cannot express. */

import { crc16, SLOTS } from '../../../src/stores/redis/cluster/slots.js'
import type { Relay } from '../network/relay.js'
import { commandProxy } from './command-proxy.js'

export interface Restrictions {
  /** Fields to remove from INFO. */
  readonly hides?: readonly string[]
  readonly forbidsInfoInScripts?: boolean
  /** Rejects scripts whose keys are in different slots. */
  readonly sharded?: boolean
  /** As in Lua 5.4, `math.max` and `math.min` do not convert strings. */
  readonly comparesStrictly?: boolean
  /** Answers INFO with a constant `run_id` and the age of an old database, whatever happens to the server. */
  readonly describesDatabase?: boolean
  /** Answers reads outside scripts from `REPLICA_DATABASE`, which stands for a lagging replica. */
  readonly splitsReads?: boolean
}

export const REPLICA_DATABASE = 1
const READS = /^(?:M?GET|EXISTS|P?TTL|SCAN|HM?GET|HGETALL|HLEN|EVAL(?:SHA)?_RO)$/i
const READ_REPLICA = ['EVAL', `redis.call('SELECT', ${REPLICA_DATABASE}) return redis.pcall(unpack(ARGV))`, '0']
const CROSS_SLOT = ['EVAL', `return redis.error_reply("CROSSSLOT Keys in request don't hash to the same slot")`, '0']
const STRICT_MATH = `local math = setmetatable({
  max = function(a, ...) for _, b in ipairs({ ... }) do a = a < b and b or a end return a end,
  min = function(a, ...) for _, b in ipairs({ ... }) do a = b < a and b or a end return a end,
}, { __index = math })
`
const slotOf = (key: string): number => crc16(/\{([^}]+)\}/.exec(key)?.[1] ?? key) % SLOTS

function restrict(command: string[], restrictions: Restrictions): string[] {
  const [name = '', script = '', keyCount, ...rest] = command
  if (/^info$/i.test(name)) {
    const edits = (restrictions.hides ?? []).map((field) => `:gsub('\\n${field}:[^\\n]*', '')`)
    if (restrictions.describesDatabase)
      edits.push(`:gsub('run_id:%x+', 'run_id:abc'):gsub('uptime_in_seconds:%d+', 'uptime_in_seconds:9999999')`)
    return ['EVAL', `return (redis.call('INFO')${edits.join('')})`, '0']
  }
  if (restrictions.splitsReads && READS.test(name)) return [...READ_REPLICA, ...command]
  if (!name.startsWith('EVAL')) return command
  if (restrictions.sharded && new Set(rest.slice(0, Number(keyCount)).map(slotOf)).size > 1) return CROSS_SLOT
  if (restrictions.comparesStrictly && name === 'EVAL') return command.with(1, STRICT_MATH + script)
  // Redis forbids SUBSCRIBE in scripts, so the script gets the server's own error.
  return restrictions.forbidsInfoInScripts ? command.with(1, script.replace("('INFO'", "('SUBSCRIBE'")) : command
}

export const hostedProxy = (port: number, restrictions: Restrictions): Promise<Relay> =>
  commandProxy(port, (command) => restrict(command, restrictions))
