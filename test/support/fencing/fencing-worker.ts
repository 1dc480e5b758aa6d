/** A holder that does not care whether it still holds: only the resource can stop it. `fencing-worker.js PLACES WORKER`. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { isStaleFence } from '../../../src/fencing/index.js'
import { createLeases, type Lease } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { withLongTimeout } from '../long-timeout.js'
import { type Kind, openResource, type Places, type Resource } from './fenced-resources.js'

export interface Told {
  readonly event: 'ready' | 'read' | 'wrote' | 'refused' | 'failed' | 'rested'
  readonly id?: string
  readonly error?: string
}
export interface Order {
  /** `take`: has the key, and has read. `write`: what it read, and one more. `work`: both, over and over, until `rest`. */
  readonly order: 'take' | 'write' | 'work' | 'rest'
  /** Of the lease, and of what is read and written. */
  readonly name: string
  readonly kind: Kind
  readonly advances: boolean
  readonly guarded: boolean
}

const [places, me] = process.argv.slice(2) as [string, string]
const where = JSON.parse(places) as Places
const leases = createLeases(redisStore(new Redis(where.redis)), withLongTimeout({ ttlMs: 1_000 }))
const resources = new Map<string, Promise<Resource>>()
const tell = (told: Told) => process.send?.(told)
let lease: Lease
let seen = ''
let count = 0
let works = false

function resourceOf({ kind, name }: Order): Promise<Resource> {
  const known = resources.get(name) ?? openResource(kind, where, name)
  resources.set(name, known)
  return known
}

/** Without a place in line: one who is stopped there would hold up the others. After a stop a question may have had no answer in time. */
async function taken(name: string): Promise<Lease> {
  for (;;) {
    const lease = await leases.tryAcquire(name).catch(() => null)
    if (lease) return lease
    await sleep(4)
  }
}

/** False where somebody came after. */
async function take(order: Order): Promise<boolean> {
  const resource = await resourceOf(order)
  lease = await taken(order.name)
  try {
    if (order.advances) await resource.advance(lease)
  } catch (error) {
    if (!isStaleFence(error)) throw error
    return false
  }
  seen = await resource.read()
  return true
}

async function write(order: Order): Promise<void> {
  const resource = await resourceOf(order)
  const id = `${me}${++count}`
  const value = JSON.stringify([...JSON.parse(seen), id])
  try {
    await (order.guarded ? resource.write(lease, value) : resource.overwrite(value))
    tell({ event: 'wrote', id })
  } catch (error) {
    tell({ event: isStaleFence(error) ? 'refused' : 'failed', id, error: String(error) })
  }
}

async function work(order: Order): Promise<void> {
  for (works = true; works; ) {
    if (await take(order)) {
      if (count % 3 === 0) await sleep(2)
      await write(order)
    }
    await lease.release()
  }
  tell({ event: 'rested' })
}

process.on('message', async (order: Order) => {
  if (order.order === 'take') tell({ event: (await take(order)) ? 'read' : 'refused' })
  else if (order.order === 'write') await write(order)
  else if (order.order === 'work') await work(order)
  else works = false
})
process.on('disconnect', () => process.exit())
tell({ event: 'ready' })
