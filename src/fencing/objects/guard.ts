import { createHash } from 'node:crypto'
import { LeaseError, LeaseLostError } from '../../errors.js'
import { systemEnvironment } from '../../runtime/environment.js'
import {
  checkedGuardOptions,
  checkName,
  type Fenced,
  type GuardOptions,
  judge,
  type Presented,
  presentedBy,
} from '../fenced.js'
import { waitToRetry } from '../retry.js'
import type { Objects } from './port.js'

export interface ObjectGuardOptions extends GuardOptions {
  /**
   * `'fence'`: no older holder is accepted, ever. `'owner'`, for leases of a store without fences: only who has called `advance` last
   * is. Nothing says then who of two is the newer one: an old holder that calls `advance` late takes the object over. Default `'fence'`.
   */
  readonly by?: 'fence' | 'owner'
}

export interface ObjectGuard {
  /**
   * Raises the object's fence to that of the lease. Call it before you read: otherwise an older holder's write that is still on its way
   * can land between your read and your write, and its acknowledged update is lost.
   * @throws {StaleFenceError} when a later holder has been here.
   */
  advance(lease: Fenced): Promise<void>
  /** What was written last; `null` before the first write. */
  read(): Promise<Uint8Array | null>
  /** @throws {StaleFenceError} with nothing of it to be read, when a later holder has been here. */
  write(lease: Fenced, body: Uint8Array | string): Promise<void>
  /**
   * The same for an object that you have uploaded yourself, under a name of its own: in parts, or as a stream.
   * What it replaces is deleted only if `write` had made it.
   */
  publish(lease: Fenced, name: string): Promise<void>
}

/** What stands under the name itself. */
interface State {
  /** Grows with each change, so that no two states are the same. */
  readonly count: number
  readonly fence: string
  readonly scope: string
  /** A hash: the owner token is a secret. */
  readonly owner?: string
  /** Where the content is. */
  readonly object: string | null
  /** Where it was when this holder took over: the one before may not have heard that its last write was accepted. */
  readonly inherited: string | null
}

const NOTHING: State = { count: 0, fence: '0', scope: '', object: null, inherited: null }

/**
 * A guard for one object in a store with conditional writes. Under `name` stands a small object with the highest fence and the name of the
 * content, which is an object of its own and is never changed; both change hands in one conditional write.
 *
 * The fence cannot stand in the content's metadata: a condition of S3 looks at the ETag, which is made of the content alone
 * (https://docs.aws.amazon.com/AmazonS3/latest/API/API_Object.html). A later holder that only raised it would not be noticed.
 *
 * @param objects such as {@link s3Objects}.
 */
export function objectGuard(objects: Objects, name: string, options: ObjectGuardOptions = {}): ObjectGuard {
  checkedGuardOptions('objectGuard', options, ['by'])
  checkName('name', name)
  const { by = 'fence' } = options
  if (by !== 'fence' && by !== 'owner') throw new TypeError(`by must be 'fence' or 'owner', but got ${String(by)}`)

  const load = async () => {
    const found = await objects.get(name)
    return { state: found ? stateIn(name, found.body) : null, version: found?.version ?? null }
  }

  const present = (lease: Fenced): Presented => presentedBy(lease, { ...options, resource: options.resource ?? name })

  /** Puts `object` in place, or leaves what is there, in the name of the lease. What it replaced. */
  async function change(lease: Fenced, object?: string): Promise<string | null> {
    const presented = present(lease)
    const { fence, scope } = presented
    const owner = by === 'owner' ? ownerOf(lease) : undefined
    let replaced: string | null = null
    for (let attempt = 1; ; attempt++) {
      const { state, version } = await load()
      // The answer to our own write was lost, and the client has sent it again.
      if (state && object !== undefined && [state.object, state.inherited].includes(object)) return replaced
      if (state && owner === undefined) judge(presented, { fence: BigInt(state.fence), scope: state.scope })
      if (owner !== undefined && object !== undefined && state?.owner !== owner) throw takenOver(presented)
      const { count, ...last } = state ?? NOTHING
      const isOurs = last.fence === String(fence) && last.scope === scope && last.owner === owner
      if (state && isOurs && object === undefined) return null
      replaced = last.object
      const next: State = {
        count: count + 1,
        fence: String(fence),
        scope,
        ...(owner !== undefined && { owner }),
        object: object ?? last.object,
        inherited: isOurs ? last.inherited : last.object,
      }
      if (await objects.put(name, JSON.stringify(next), version)) return replaced
      if (!(await waitToRetry(attempt))) throw tooManyConflicts('update', name, attempt)
    }
  }

  async function publish(lease: Fenced, object: string): Promise<void> {
    const replaced = await change(lease, object)
    // Whoever is about to read it looks again. What cannot be deleted only takes up room.
    if (replaced?.startsWith(`${name}.`) && replaced !== object) await objects.delete(replaced).catch(() => {})
  }

  /**
   * Uploads under a new name. The number is random because concurrent writes would collide on a counter, and could reuse
   * the name of deleted content that a reader or the pointer still refers to.
   */
  async function upload(fence: bigint, body: Uint8Array | string): Promise<string> {
    for (let attempt = 1; ; attempt++) {
      const object = `${name}.${fence}.${Math.floor(systemEnvironment().random.next() * 2 ** 32)}`
      if (await objects.put(object, body, null)) return object
      if (!(await waitToRetry(attempt))) throw tooManyConflicts('upload the content of', name, attempt)
    }
  }

  return {
    advance: async (lease) => void (await change(lease)),
    async read() {
      let last: string | null = null
      for (let attempt = 1; ; attempt++) {
        const object = (await load()).state?.object ?? null
        if (object === null) return null
        const found = await objects.get(object)
        if (found) return found.body
        if (object === last) throw new Error(`${name} names ${object} as its content, and there is no such object`)
        last = object
        if (!(await waitToRetry(attempt))) throw tooManyConflicts('read', name, attempt)
      }
    },
    async write(lease, body) {
      // Spare a stale holder the upload. Only publish writes the pointer: some stores limit writes to one name.
      const presented = present(lease)
      const { state } = await load()
      if (state && by === 'fence') judge(presented, { fence: BigInt(state.fence), scope: state.scope })
      const object = await upload(presented.fence, body)
      await publish(lease, object).catch(async (error) => {
        // Only after a definite no: otherwise it may be in place.
        if (error instanceof LeaseError) await objects.delete(object).catch(() => {})
        throw error
      })
    },
    publish,
  }
}

/** Not a LeaseError, which would mean that nothing was written: an attempt whose reply was lost may have succeeded. */
function tooManyConflicts(action: string, name: string, attempts: number): Error {
  return new Error(
    `Could not ${action} ${JSON.stringify(name)}: all ${attempts} attempts ended in a conflict. Check for concurrent writers, and for a lock or retention policy on the object.`,
  )
}

function stateIn(name: string, body: Uint8Array): State {
  try {
    const state = { ...NOTHING, ...JSON.parse(Buffer.from(body).toString()) } as State
    if (typeof state.scope === 'string' && BigInt(state.fence) >= 0n) return state
  } catch {
    // Told below.
  }
  throw new Error(`${name} is there, and was not written by objectGuard: give the guard a name of its own`)
}

function ownerOf(lease: Fenced): string {
  const { owner } = lease as { owner?: unknown }
  if (typeof owner !== 'string') throw new TypeError("by: 'owner' needs a lease, and not only its key and fence")
  return createHash('sha256').update(owner).digest('base64url')
}

const takenOver = ({ resource, fence }: Presented) =>
  new LeaseLostError(`another holder has taken ${JSON.stringify(resource)} over; nothing was written`, {
    key: resource,
    fence,
    reason: 'taken',
    heldForMs: 0,
    lateByMs: 0,
  })
