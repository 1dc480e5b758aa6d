import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Redis } from 'ioredis'
import { connect, connectAll, connectCluster } from '../support/connect.js'
import type { Contestant, Entry, Held, Setup } from './contestant.js'

/** The baseline: a minimal lock on plain ioredis. */
export const raw: Entry = {
  name: 'raw ioredis',
  note: 'SET NX PX and a compare-and-delete script. Polls every 5 ms; renews each lease separately. No fencing token.',
  sends: ['set', 'evalsha'],
  isRedlock: true,
  isPeer: false,
  serverKey: (key) => key,
  open,
}

export const rawPipelined: Entry = {
  ...raw,
  name: 'raw ioredis, auto-pipelining',
  note: 'The baseline with enableAutoPipelining, which sends the commands of one tick in one write.',
  isRedlock: false,
  open: (setup) => open(setup, true),
}

const RELEASE = `if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end`
const RENEW = `if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2])
else return 0 end`

async function open({ ports, isCluster, ttlMs }: Setup, isPipelined = false): Promise<Contestant> {
  const [port, ...others] = ports
  if (others.length > 0 && !isCluster) return openRedlock(await connectAll(ports), ttlMs)
  const redis = isCluster ? await connectCluster(ports) : await connect(port, isPipelined)
  const nodes = 'nodes' in redis ? redis.nodes('master') : [redis]
  const load = async (script: string) =>
    String((await Promise.all(nodes.map((node) => node.script('LOAD', script))))[0])
  const [release, renew] = [await load(RELEASE), await load(RENEW)]

  async function owned(key: string): Promise<string> {
    const owner = randomUUID()
    while ((await redis.set(key, owner, 'PX', ttlMs, 'NX')) !== 'OK') await sleep(3 + Math.random() * 4)
    return owner
  }
  return {
    async acquire(key): Promise<Held> {
      const owner = await owned(key)
      return { release: () => redis.evalsha(release, 1, key, owner) }
    },
    async hold(key): Promise<Held> {
      const owner = await owned(key)
      const heartbeat = setInterval(() => void redis.evalsha(renew, 1, key, owner, ttlMs), ttlMs / 3)
      return {
        release() {
          clearInterval(heartbeat)
          return redis.evalsha(release, 1, key, owner)
        },
      }
    },
  }
}

/** A minimal Redlock: sets the key on all servers, and releases it and retries unless a majority succeeded. */
async function openRedlock(clients: readonly Redis[], ttlMs: number): Promise<Contestant> {
  const release = (await Promise.all(clients.map((redis) => redis.script('LOAD', RELEASE)))) as string[]
  async function acquire(key: string): Promise<Held> {
    const owner = randomUUID()
    const free = () => Promise.all(clients.map((redis, i) => redis.evalsha(release[i] ?? '', 1, key, owner)))
    for (;;) {
      const replies = await Promise.all(clients.map((redis) => redis.set(key, owner, 'PX', ttlMs, 'NX')))
      if (replies.filter((reply) => reply === 'OK').length > clients.length / 2) return { release: free }
      await free()
      await sleep(3 + Math.random() * 4)
    }
  }
  // There is no renewal, so the cost of holding is not comparable.
  return { acquire, hold: acquire }
}
