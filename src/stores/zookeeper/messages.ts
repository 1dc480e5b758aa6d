/** Encodes and decodes the messages that the store uses, in the format of ZooKeeper 3.5 and later. */
import { RefusedError } from './errors.js'
import { boolean, buffer, int, list, long, MalformedError, type Reader, text } from './jute.js'

export const OPERATION = {
  create: 1,
  delete: 2,
  setData: 5,
  getData: 4,
  sync: 9,
  ping: 11,
  getChildren: 8,
  check: 13,
  multi: 14,
  create2: 15,
  createContainer: 19,
  auth: 100,
  setWatches: 101,
  closeSession: -11,
} as const

/** Reserved request IDs. */
export const XID = { event: -1, ping: -2, auth: -4, setWatches: -8 } as const

const EPHEMERAL_SEQUENTIAL = 3
const PERSISTENT = 0
const CONTAINER = 4
const PROTOCOL_VERSION = 0
const ANY_VERSION = -1

export interface ConnectAnswer {
  /** The negotiated session timeout. Zero or less means that the session has expired. */
  readonly timeoutMs: number
  readonly sessionId: bigint
  readonly password: Buffer
}

export interface Resumed {
  readonly sessionId: bigint
  readonly password: Buffer
  /** The latest transaction that the client has seen. A server that is behind it refuses the connection. */
  readonly lastZxid: bigint
}

export const connectRequest = (timeoutMs: number, { sessionId, password, lastZxid }: Resumed): Buffer =>
Buffer.concat([int(PROTOCOL_VERSION), long(lastZxid), int(timeoutMs), long(sessionId), buffer(password), boolean(false)])

export function connectAnswer(from: Reader): ConnectAnswer {
from.int() // protocolVersion
  return { timeoutMs: from.int(), sessionId: from.long(), password: Buffer.from(from.buffer()) }
}

export interface Stat {
  /** The ID of the transaction that created the znode. IDs increase across the whole ensemble. */
  readonly czxid: bigint
  /** The ID of the transaction that last wrote the data. */
  readonly mzxid: bigint
  /** The number of changes to the data. */
  readonly version: number
  /** The ID of the owning session, or 0 for a persistent znode. */
  readonly ephemeralOwner: bigint
  readonly ctimeMs: number
}

function stat(from: Reader): Stat {
  const czxid = from.long()
  const mzxid = from.long()
  const ctimeMs = Number(from.long())
from.long() // mtime
  const version = from.int()
from.int() // cversion
from.int() // aversion
  const ephemeralOwner = from.long()
from.int() // dataLength
from.int() // numChildren
from.long() // pzxid
  return { czxid, mzxid, version, ctimeMs, ephemeralOwner }
}

/** The access control list of a new znode. `creator` admits only the authenticated user that created it. */
export type Acl = 'anyone' | 'creator'

const ALL_PERMISSIONS = 31
const ACLS: Record<Acl, Buffer> = {
  anyone: list([Buffer.concat([int(ALL_PERMISSIONS), text('world'), text('anyone')])]),
  creator: list([Buffer.concat([int(ALL_PERMISSIONS), text('auth'), text('')])]),
}

/** An encoded request and the decoder for its response. */
export interface Question<T> {
  readonly operation: number
  readonly body: Buffer
  /** Whether a majority must commit the request. Reads are served locally, even by a partitioned server. */
  readonly isAgreed: boolean
  /** Set if the request can be batched with others in a `multi`. */
  readonly change?: Change<T>
  read(from: Reader): T
}

/** Operations that are applied atomically. */
export interface Change<T> {
  readonly steps: readonly Pick<Question<unknown>, 'operation' | 'body'>[]
  /**
   * The parent under which a queue entry is created, if any. Two entries with the same parent must not share a
   * transaction, because its ID is their fencing token.
   */
  readonly folder?: string
  /** Builds the result from the path that each operation created and the transaction ID. */
  read(paths: readonly string[], zxid: bigint): T
}

/** Operations that a server completes without a majority. */
const READS: readonly number[] = [
  ...[OPERATION.getData, OPERATION.getChildren, OPERATION.sync, OPERATION.auth, OPERATION.setWatches],
]

const buildRequest = <T>(operation: number, body: readonly Buffer[], read: (from: Reader) => T): Question<T> => ({
  operation,
  body: Buffer.concat(body),
  isAgreed: !READS.includes(operation),
  read,
})
const nothing = (): void => {}

/** A new znode and the ID of the transaction that created it. */
export interface Made {
  readonly path: string
  readonly czxid: bigint
}

const decodeCreated = (from: Reader): Made => ({ path: from.text(), czxid: stat(from).czxid })
const parentOf = (path: string): string => path.slice(0, path.lastIndexOf('/'))

/** Creates an ephemeral znode. The server appends a sequence number to its name. */
export const createInLine = (path: string, data: Uint8Array, acl: Acl): Question<Made> => {
  const request = buildRequest(OPERATION.create2, [text(path), buffer(data), ACLS[acl], int(EPHEMERAL_SEQUENTIAL)], decodeCreated)
  const read = ([path = '']: readonly string[], czxid: bigint) => ({ path, czxid })
  return { ...request, change: { steps: [request], folder: parentOf(path), read } }
}

export const createLasting = (path: string, data: Uint8Array, acl: Acl): Question<Made> =>
  buildRequest(OPERATION.create2, [text(path), buffer(data), ACLS[acl], int(PERSISTENT)], decodeCreated)

/** Creates a container, which the server removes some time after its last child is deleted. */
export const createContainer = (path: string, acl: Acl): Question<Made> =>
buildRequest(OPERATION.createContainer, [text(path), buffer(Buffer.alloc(0)), ACLS[acl], int(CONTAINER)], decodeCreated)

export const deleteNode = (path: string): Question<void> => {
  const request = buildRequest(OPERATION.delete, [text(path), int(ANY_VERSION)], nothing)
  return { ...request, change: { steps: [request], read: nothing } }
}

export const setData = (path: string, data: Uint8Array): Question<void> =>
  buildRequest(OPERATION.setData, [text(path), buffer(data), int(ANY_VERSION)], nothing)

/** Ends the session and deletes its ephemeral znodes. */
export const closeSession: Question<void> = buildRequest(OPERATION.closeSession, [], nothing)

export interface Node {
  readonly data: Buffer
  readonly stat: Stat
}

export const getData = (path: string, watch = false): Question<Node> =>
  buildRequest(OPERATION.getData, [text(path), boolean(watch)], (from) => ({
    data: Buffer.from(from.buffer()),
    stat: stat(from),
  }))

export const getChildren = (path: string, watch = false): Question<string[]> =>
  buildRequest(OPERATION.getChildren, [text(path), boolean(watch)], (from) => from.texts())

/** Makes the connected server catch up with the leader. */
export const sync = (path: string): Question<void> => buildRequest(OPERATION.sync, [text(path)], nothing)

const END = -1
/** Decoders for the results in a `multi` response, by operation type. */
const RESULT_DECODERS: Readonly<Record<number, (from: Reader) => { path?: string; zxid?: bigint }>> = {
  [END]: (from) => {
    const code = from.int()
    // Operations before the failed one report code 0.
    if (code !== 0) throw new RefusedError(code)
    return {}
  },
  [OPERATION.create]: (from) => ({ path: from.text() }),
  [OPERATION.create2]: (from) => ({ path: from.text(), zxid: stat(from).czxid }),
  [OPERATION.setData]: (from) => ({ zxid: stat(from).mzxid }),
  [OPERATION.delete]: () => ({}),
  [OPERATION.check]: () => ({}),
}

/** Combines writes into one atomic transaction. Decoding the response throws the first operation's error, if any. */
export function together<T>(changes: readonly Change<T>[]): Question<T[]> {
  const folder = changes.find((each) => each.folder !== undefined)?.folder
  const steps = changes.flatMap((each) => each.steps)
  // Within a `multi`, ZooKeeper 3.8 returns only the path of a sequential znode. To learn the transaction ID, add an
  // empty write to the parent, unless a container is created, whose result includes it.
  const returnsZxid = steps.some(({ operation }) => operation === OPERATION.createContainer)
  if (folder !== undefined && !returnsZxid) steps.push(setData(folder, Buffer.alloc(0)))
  const header = (type: number, isLast: boolean) => Buffer.concat([int(type), boolean(isLast), int(-1)])
  const body = steps.flatMap((each) => [header(each.operation, false), each.body])
  return buildRequest(OPERATION.multi, [...body, header(END, true)], (from) => {
    const paths: string[] = []
let transactionId = 0n
    for (;;) {
      const type = from.int()
      const isLast = from.boolean()
from.int() // error code, repeated in the result
      if (isLast) break
      const decodeResult = RESULT_DECODERS[type]
      if (!decodeResult) throw new MalformedError(`unknown operation type ${type} in a multi response`)
const { path = '', zxid = transactionId } = decodeResult(from)
paths.push(path)
transactionId = zxid
}
return changes.map((each) => each.read(paths.splice(0, each.steps.length), transactionId))
  })
}

const multiOfOne = <T>(change: Change<T>): Question<T> => {
  const { read, ...request } = together([change])
  return { ...request, change, read: (from) => read(from)[0] as T }
}

/** Checks that a znode exists with this data version. It changes nothing, but a majority commits it like a write. */
export const check = (path: string, version: number): Question<void> =>
  multiOfOne({ steps: [buildRequest(OPERATION.check, [text(path), int(version)], nothing)], read: nothing })

/** Atomically creates a container and its first queue entry. */
export const createWithFolder = (folder: string, name: string, data: Uint8Array, acl: Acl): Question<Made> =>
  multiOfOne({
    steps: [createContainer(folder, acl), createInLine(`${folder}/${name}`, data, acl)],
    folder,
    read: ([, path = ''], czxid) => ({ path, czxid }),
  })

export const authenticate = (scheme: string, credentials: string): Question<void> =>
  buildRequest(OPERATION.auth, [int(0), text(scheme), text(credentials)], nothing)

export interface WatchPaths {
  readonly data: readonly string[]
  readonly children: readonly string[]
}

/** Restores watches on a new connection. Changes after transaction `since` are reported immediately. */
export const setWatches = (since: bigint, { data, children }: WatchPaths): Question<void> =>
  buildRequest(OPERATION.setWatches, [long(since), list(data.map(text)), list([]), list(children.map(text))], nothing)

export type EventKind = 'created' | 'deleted' | 'data' | 'children' | 'other'
const EVENTS: Record<number, EventKind> = { 1: 'created', 2: 'deleted', 3: 'data', 4: 'children' }

export function event(from: Reader): { readonly kind: EventKind; readonly path: string } {
  const kind = EVENTS[from.int()] ?? 'other'
from.int() // connection state
  return { kind, path: from.text() }
}
