/** Encodes and decodes the messages that the store uses, in the format of ZooKeeper 3.5 and later. */

import { boolean, buffer, int, list, long, MalformedError, type Reader, text } from './codec.js'
import { ServerError } from './errors.js'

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

export interface ConnectResponse {
  /** The negotiated session timeout. Zero or less means that the session has expired. */
  readonly timeoutMs: number
  readonly sessionId: bigint
  readonly password: Buffer
}

export interface SessionIdentity {
  readonly sessionId: bigint
  readonly password: Buffer
  /** The latest transaction that the client has seen. A server that is behind it refuses the connection. */
  readonly lastZxid: bigint
}

export const connectRequest = (timeoutMs: number, { sessionId, password, lastZxid }: SessionIdentity): Buffer =>
  Buffer.concat([
    int(PROTOCOL_VERSION),
    long(lastZxid),
    int(timeoutMs),
    long(sessionId),
    buffer(password),
    boolean(false),
  ])

export function decodeConnectResponse(reader: Reader): ConnectResponse {
  reader.int() // protocolVersion
  return { timeoutMs: reader.int(), sessionId: reader.long(), password: Buffer.from(reader.buffer()) }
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
  /** The number of children that were created plus the number that were deleted. */
  readonly childChanges: number
}

function stat(reader: Reader): Stat {
  const czxid = reader.long()
  const mzxid = reader.long()
  const ctimeMs = Number(reader.long())
  reader.long() // mtime
  const version = reader.int()
  const childChanges = reader.int()
  reader.int() // aversion
  const ephemeralOwner = reader.long()
  reader.int() // dataLength
  reader.int() // numChildren
  reader.long() // pzxid
  return { czxid, mzxid, version, ctimeMs, ephemeralOwner, childChanges }
}

/** The access control list of a new znode. `creator` admits only the authenticated user that created it. */
export type Acl = 'anyone' | 'creator'

const ALL_PERMISSIONS = 31
const ACLS: Record<Acl, Buffer> = {
  anyone: list([Buffer.concat([int(ALL_PERMISSIONS), text('world'), text('anyone')])]),
  creator: list([Buffer.concat([int(ALL_PERMISSIONS), text('auth'), text('')])]),
}

/** An encoded request and the decoder for its response. */
export interface Request<T> {
  readonly operation: number
  readonly body: Buffer
  /** Whether a majority must commit the request. Reads are served locally, even by a partitioned server. */
  readonly needsQuorum: boolean
  /** Set if the request can be batched with others in a `multi`. */
  readonly write?: BatchableWrite<T>
  decode(reader: Reader): T
}

/** Operations that are applied atomically. */
export interface BatchableWrite<T> {
  readonly operations: readonly Pick<Request<unknown>, 'operation' | 'body'>[]
  /**
   * The parent under which a queue entry is created, if any. Two entries with the same parent must not share a
   * transaction, because its ID is their fencing token.
   */
  readonly parentPath?: string
  /** Builds the result from the path that each operation created and the transaction ID. */
  decode(paths: readonly string[], zxid: bigint): T
}

/** Operations that a server completes without a majority. */
const READS: readonly number[] = [
  ...[OPERATION.getData, OPERATION.getChildren, OPERATION.sync, OPERATION.auth, OPERATION.setWatches],
]

const buildRequest = <T>(operation: number, body: readonly Buffer[], decode: (reader: Reader) => T): Request<T> => ({
  operation,
  body: Buffer.concat(body),
  needsQuorum: !READS.includes(operation),
  decode,
})
const noop = (): void => {}

/** A new znode and the ID of the transaction that created it. */
export interface CreatedNode {
  readonly path: string
  readonly czxid: bigint
}

const decodeCreated = (reader: Reader): CreatedNode => ({ path: reader.text(), czxid: stat(reader).czxid })
const parentOf = (path: string): string => path.slice(0, path.lastIndexOf('/'))

/** Creates an ephemeral znode. The server appends a sequence number to its name. */
export const createSequential = (path: string, data: Uint8Array, acl: Acl): Request<CreatedNode> => {
  const request = buildRequest(
    OPERATION.create2,
    [text(path), buffer(data), ACLS[acl], int(EPHEMERAL_SEQUENTIAL)],
    decodeCreated,
  )
  const decode = ([path = '']: readonly string[], czxid: bigint) => ({ path, czxid })
  return { ...request, write: { operations: [request], parentPath: parentOf(path), decode } }
}

export const createPersistent = (path: string, data: Uint8Array, acl: Acl): Request<CreatedNode> =>
  buildRequest(OPERATION.create2, [text(path), buffer(data), ACLS[acl], int(PERSISTENT)], decodeCreated)

/** Creates a container, which the server removes some time after its last child is deleted. */
export const createContainer = (path: string, acl: Acl): Request<CreatedNode> =>
  buildRequest(
    OPERATION.createContainer,
    [text(path), buffer(Buffer.alloc(0)), ACLS[acl], int(CONTAINER)],
    decodeCreated,
  )

export const deleteNode = (path: string): Request<void> => {
  const request = buildRequest(OPERATION.delete, [text(path), int(ANY_VERSION)], noop)
  return { ...request, write: { operations: [request], decode: noop } }
}

/** Deletes all the znodes or none. It joins no batch, so its failure does not delay other requests. */
export const deleteTogether = (paths: readonly string[]): Request<unknown> =>
  multi([{ operations: paths.map(deleteNode), decode: noop }])

export const setData = (path: string, data: Uint8Array): Request<void> =>
  buildRequest(OPERATION.setData, [text(path), buffer(data), int(ANY_VERSION)], noop)

/** Ends the session and deletes its ephemeral znodes. */
export const closeSession: Request<void> = buildRequest(OPERATION.closeSession, [], noop)

export interface Node {
  readonly data: Buffer
  readonly stat: Stat
}

export const getData = (path: string, watch = false): Request<Node> =>
  buildRequest(OPERATION.getData, [text(path), boolean(watch)], (reader) => ({
    data: Buffer.from(reader.buffer()),
    stat: stat(reader),
  }))

export const getChildren = (path: string, watch = false): Request<string[]> =>
  buildRequest(OPERATION.getChildren, [text(path), boolean(watch)], (reader) => reader.texts())

/** For a znode that may have very many children. The result can be iterated once. */
export const scanChildren = (path: string): Request<Iterable<string>> => ({
  ...getChildren(path),
  decode: (reader) => reader.lazyTexts(),
})

/** Makes the connected server catch up with the leader. */
export const sync = (path: string): Request<void> => buildRequest(OPERATION.sync, [text(path)], noop)

const END = -1
/** Decoders for the results in a `multi` response, by operation type. */
const RESULT_DECODERS: Readonly<Record<number, (reader: Reader) => { path?: string; zxid?: bigint }>> = {
  [END]: (reader) => {
    const code = reader.int()
    // Operations before the failed one report code 0.
    if (code !== 0) throw new ServerError(code)
    return {}
  },
  [OPERATION.create]: (reader) => ({ path: reader.text() }),
  [OPERATION.create2]: (reader) => ({ path: reader.text(), zxid: stat(reader).czxid }),
  [OPERATION.setData]: (reader) => ({ zxid: stat(reader).mzxid }),
  [OPERATION.delete]: () => ({}),
  [OPERATION.check]: () => ({}),
}

/** Combines writes into one atomic transaction. Decoding the response throws the first operation's error, if any. */
export function multi<T>(writes: readonly BatchableWrite<T>[]): Request<T[]> {
  const parentPath = writes.find((each) => each.parentPath !== undefined)?.parentPath
  const operations = writes.flatMap((each) => each.operations)
  // Within a `multi`, ZooKeeper 3.8 returns only the path of a sequential znode. To learn the transaction ID, add an
  // empty write to the parent, unless a container is created, whose result includes it.
  const returnsZxid = operations.some(({ operation }) => operation === OPERATION.createContainer)
  if (parentPath !== undefined && !returnsZxid) operations.push(setData(parentPath, Buffer.alloc(0)))
  const header = (type: number, isLast: boolean) => Buffer.concat([int(type), boolean(isLast), int(-1)])
  const body = operations.flatMap((each) => [header(each.operation, false), each.body])
  return buildRequest(OPERATION.multi, [...body, header(END, true)], (reader) => {
    const paths: string[] = []
    let transactionId = 0n
    for (;;) {
      const type = reader.int()
      const isLast = reader.boolean()
      reader.int() // error code, repeated in the result
      if (isLast) break
      const decodeResult = RESULT_DECODERS[type]
      if (!decodeResult) throw new MalformedError(`unknown operation type ${type} in a multi response`)
      const { path = '', zxid = transactionId } = decodeResult(reader)
      paths.push(path)
      transactionId = zxid
    }
    return writes.map((each) => each.decode(paths.splice(0, each.operations.length), transactionId))
  })
}

const multiOfOne = <T>(write: BatchableWrite<T>): Request<T> => {
  const { decode, ...request } = multi([write])
  return { ...request, write, decode: (reader) => decode(reader)[0] as T }
}

const checkVersion = (path: string, version: number) => buildRequest(OPERATION.check, [text(path), int(version)], noop)

/** Checks that a znode exists with this data version. It changes nothing, but a majority commits it like a write. */
export const check = (path: string, version: number): Request<void> =>
  multiOfOne({ operations: [checkVersion(path, version)], decode: noop })

/** Applies the writes atomically if the znode at `path` exists and was never rewritten. */
export const ifUnchanged = (path: string, writes: readonly Request<unknown>[]): Request<unknown> =>
  multi([{ operations: [checkVersion(path, 0), ...writes], decode: noop }])

/** Atomically creates a container and its first queue entry. */
export const createWithParent = (parentPath: string, name: string, data: Uint8Array, acl: Acl): Request<CreatedNode> =>
  multiOfOne({
    operations: [createContainer(parentPath, acl), createSequential(`${parentPath}/${name}`, data, acl)],
    parentPath,
    decode: ([, path = ''], czxid) => ({ path, czxid }),
  })

export const authenticate = (scheme: string, credentials: string): Request<void> =>
  buildRequest(OPERATION.auth, [int(0), text(scheme), text(credentials)], noop)

export interface WatchPaths {
  readonly data: readonly string[]
  readonly children: readonly string[]
}

/** Restores watches on a new connection. Changes after transaction `since` are reported immediately. */
export const setWatches = (since: bigint, { data, children }: WatchPaths): Request<void> =>
  buildRequest(OPERATION.setWatches, [long(since), list(data.map(text)), list([]), list(children.map(text))], noop)

export type EventKind = 'created' | 'deleted' | 'data' | 'children' | 'other'
const EVENTS: Record<number, EventKind> = { 1: 'created', 2: 'deleted', 3: 'data', 4: 'children' }

export function decodeEvent(reader: Reader): { readonly kind: EventKind; readonly path: string } {
  const kind = EVENTS[reader.int()] ?? 'other'
  reader.int() // connection state
  return { kind, path: reader.text() }
}
