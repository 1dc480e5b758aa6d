import { randomUUID } from 'node:crypto'
import { connect } from '../support/connect.js'
import type { Contestant, Entry, Held, Setup } from './contestant.js'

/** A minimal wait queue, the baseline for handoffs. */
export const rawQueue: Entry = {
  name: 'raw queue',
  note: 'A Redis list of waiters, woken by pub/sub or at expiry. No fencing token; a dead waiter blocks the queue.',
  sends: ['evalsha', 'subscribe'],
  isRedlock: false,
  isPeer: false,
  serverKey: (key) => key,
  open,
}

const ACQUIRE = `local first = redis.call('lindex', KEYS[2], 0)
if (not first or first == ARGV[1]) and redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then
  if first then redis.call('lpop', KEYS[2]) end
  return -1
end
if ARGV[3] == '1' then redis.call('rpush', KEYS[2], ARGV[1]) end
return redis.call('pttl', KEYS[1])`
const RELEASE = `if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('del', KEYS[1])
local first = redis.call('lindex', KEYS[2], 0)
if first then redis.call('publish', 'wake:' .. string.match(first, '^[^ ]+'), first) end
return 1`

async function open({ ports: [port], ttlMs }: Setup): Promise<Contestant> {
  const [redis, subscriber] = [await connect(port), await connect(port)]
  const acquireSha = (await redis.script('LOAD', ACQUIRE)) as string
  const releaseSha = (await redis.script('LOAD', RELEASE)) as string
  const process = randomUUID()
  const waiting = new Map<string, () => void>()
  await subscriber.subscribe(`wake:${process}`)
  subscriber.on('message', (_: string, owner: string) => waiting.get(owner)?.())

  async function acquire(key: string): Promise<Held> {
    const owner = `${process} ${randomUUID()}`
    for (let isFirst = 1; ; isFirst = 0) {
      let timer: NodeJS.Timeout | undefined
      const notified = new Promise<void>((resolve) => waiting.set(owner, resolve))
      const left = (await redis.evalsha(acquireSha, 2, key, `${key}:queue`, owner, ttlMs, isFirst)) as number
      if (left === -1) break
      await Promise.race([
        notified,
        new Promise((resolve) => {
          timer = setTimeout(resolve, Math.max(left, 0) + 1)
        }),
      ])
      clearTimeout(timer)
    }
    waiting.delete(owner)
    return { release: () => redis.evalsha(releaseSha, 2, key, `${key}:queue`, owner) }
  }
  // There is no renewal, so the cost of holding is not comparable.
  return { acquire, hold: acquire }
}
