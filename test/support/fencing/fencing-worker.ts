/** `fencing-worker.js ENDPOINTS NAME`: a holder that ignores lease loss, so that only its token can stop its writes. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { type Fenced, fencedFrom, isStaleFence } from '../../../src/fencing/index.js'
import { createLeases, type Lease } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { withLongTimeout } from '../core/long-timeout.js'
import { type Endpoints, type Kind, openResource, type Resource } from './fenced-resources.js'

export interface WorkerEvent {
  readonly event: 'ready' | 'read' | 'wrote' | 'refused' | 'failed' | 'finished'
  readonly id?: string
  readonly error?: string
}
export interface Command {
  /** `take`: acquire and read. `write`: append to what was read. `work`: repeat both until `finish`. */
  readonly action: 'take' | 'write' | 'work' | 'finish'
  /** The name of both the lease and the resource. */
  readonly name: string
  readonly kind: Kind
  readonly advances: boolean
  readonly guarded: boolean
}

const [endpointsJson, workerName] = process.argv.slice(2) as [string, string]
const endpoints = JSON.parse(endpointsJson) as Endpoints
const leases = createLeases(redisStore(new Redis(endpoints.redis)), withLongTimeout({ ttlMs: 1_000 }))
const resources = new Map<string, Promise<Resource>>()
const report = (event: WorkerEvent) => process.send?.(event)
let lease: Lease
/** A guard would refuse a `Lease` that knows of its loss, whatever its token. */
let token: Fenced
let seen = ''
let count = 0
let isWorking = false

function resourceOf({ kind, name }: Command): Promise<Resource> {
  const known = resources.get(name) ?? openResource(kind, endpoints, name)
  resources.set(name, known)
  return known
}

/** Polls instead of queueing, since a stopped waiter would block the queue. A pause can also make a call time out. */
async function acquire(name: string): Promise<Lease> {
  for (;;) {
    const lease = await leases.tryAcquire(name).catch(() => null)
    if (lease) return lease
    await sleep(4)
  }
}

/** Acquires the lease and reads the resource. Returns false if the token is already stale. */
async function take(command: Command): Promise<boolean> {
  const resource = await resourceOf(command)
  lease = await acquire(command.name)
  token = fencedFrom(JSON.stringify(lease))
  try {
    if (command.advances) await resource.advance(token)
  } catch (error) {
    if (!isStaleFence(error)) throw error
    return false
  }
  seen = await resource.read()
  return true
}

async function write(command: Command): Promise<void> {
  const resource = await resourceOf(command)
  const id = `${workerName}${++count}`
  const value = JSON.stringify([...JSON.parse(seen), id])
  try {
    await (command.guarded ? resource.write(token, value) : resource.overwrite(value))
    report({ event: 'wrote', id })
  } catch (error) {
    report({ event: isStaleFence(error) ? 'refused' : 'failed', id, error: String(error) })
  }
}

async function work(command: Command): Promise<void> {
  for (isWorking = true; isWorking;) {
    if (await take(command)) {
      if (count % 3 === 0) await sleep(2)
      await write(command)
    }
    await lease.release()
  }
  report({ event: 'finished' })
}

process.on('message', async (command: Command) => {
  if (command.action === 'take') report({ event: (await take(command)) ? 'read' : 'refused' })
  else if (command.action === 'write') await write(command)
  else if (command.action === 'work') await work(command)
  else isWorking = false
})
process.on('disconnect', () => process.exit())
report({ event: 'ready' })
