/** A server whose answers are those of a real one with errors in them: whatever arrives, every question ends. */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import type { Reader } from '../../../src/stores/zookeeper/client/codec.js'
import { FrameDecoder, frame } from '../../../src/stores/zookeeper/client/codec.js'
import { Connection } from '../../../src/stores/zookeeper/client/connection.js'
import {
  check,
  createSequential,
  decodeEvent,
  getChildren,
  getData,
  type Request,
} from '../../../src/stores/zookeeper/client/messages.js'
import { relay } from '../relay.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { rawClient } from './raw.js'

const A_CONNECTION = 40
const FRESH = { sessionId: 0n, password: Buffer.alloc(16), lastZxid: 0n }
const QUESTIONS: readonly Request<unknown>[] = [
  ...[getChildren('/'), getData('/zookeeper'), check('/zookeeper', 0), check('/zookeeper', 1), getData('/none')],
  createSequential('/fuzz-', Buffer.from('data'), 'anyone'),
]
/** Far longer than the end of a connection takes. */
const HANGS_MS = 20_000

export interface Fuzzed {
  readonly frames: number
  /** How often each kind of end came, by its text without numbers. */
  readonly ends: ReadonlyMap<string, number>
  /** The largest that the heap and buffers have grown by, in MiB. */
  readonly grownMib: number
  readonly slowestMs: number
}

/** What a real server answers to a bit of everything, the greeting first. */
async function recorded(server: ZookeeperServer): Promise<Buffer[]> {
  const messages: Buffer[] = []
  const frames = new FrameDecoder()
  const through = await relay(server.port, (piece, client) => {
    messages.push(...frames.push(piece).map((message) => Buffer.from(message)))
    client.write(piece)
  })
  const raw = await rawClient(server, undefined, { servers: [{ host: '127.0.0.1', port: through.port }] })
  // In the order in which they are asked later.
  for (const question of QUESTIONS) await raw.ask(question).catch(() => {})
  await raw.close()
  through.close()
  return messages
}

/** `random`: uniform in [0, 1). */
export async function fuzz(server: ZookeeperServer, count: number, random: () => number): Promise<Fuzzed> {
  const [greeting = Buffer.alloc(0), ...all] = await recorded(server)
  // Without those to pings.
  const answers = all.filter((message) => message.readInt32BE(0) > 0)
  const below = (bound: number) => Math.floor(random() * bound)
  const mutated = (message: Buffer): Buffer => {
    const bytes = Buffer.from(message)
    for (let i = below(4); i > 0 && bytes.length > 0; i--) bytes[below(bytes.length)] = below(256)
    const cut = below(8) === 0 ? bytes.subarray(0, below(bytes.length + 1)) : bytes
    const framed = frame(cut)
    // Every so often the length itself is wrong.
    if (below(30) === 0) framed[below(4)] = below(256)
    return framed
  }
  let frames = 0
  const liar = createServer((socket) => {
    socket.on('error', () => {})
    socket.once('data', () => {
      frames++
      socket.write(below(10) === 0 ? mutated(greeting) : frame(greeting))
      socket.once('data', lie)
    })
    const lie = () => {
      const lies: Buffer[] = []
      for (let xid = 1; xid <= A_CONNECTION; xid++) {
        // Most are as they should be: a connection ends with its first great error.
        const which = below(50) === 0 ? below(answers.length) : (xid - 1) % QUESTIONS.length
        const answer = Buffer.from(answers[which] ?? greeting)
        if (below(50) > 0) answer.writeInt32BE(xid, 0)
        lies.push(below(3) === 0 ? mutated(answer) : frame(answer))
      }
      frames += lies.length
      socket.end(Buffer.concat(lies))
    }
  }).listen(0, '127.0.0.1')
  await once(liar, 'listening')
  const { port } = liar.address() as AddressInfo
  const ends = new Map<string, number>()
  const note = (text: string) => {
    const kind = text.replace(/-?\d+/g, 'n').slice(0, 70)
    ends.set(kind, (ends.get(kind) ?? 0) + 1)
  }
  const used = () => process.memoryUsage().heapUsed + process.memoryUsage().external
  const before = used()
  let [grown, slowestMs] = [0, 0]
  const one = async () => {
    const from = performance.now()
    const told = (from: Reader) => void decodeEvent(from)
    const connection = new Connection(systemEnvironment().clock, { host: '127.0.0.1', port }, null, {
      ...{ onEvent: told, onZxid: () => {}, onSend: () => {}, onEnd: () => {} },
    })
    try {
      await connection.handshake(FRESH, 4_000, 1_000)
      const asked = Array.from({ length: A_CONNECTION }, (_, index) =>
        connection.send(QUESTIONS[index % QUESTIONS.length] as Request<unknown>),
      )
      for (const result of await Promise.allSettled(asked))
        note(result.status === 'fulfilled' ? 'answered' : result.reason.message)
    } catch (error) {
      note((error as Error).message)
    }
    connection.end('done')
    slowestMs = Math.max(slowestMs, performance.now() - from)
    grown = Math.max(grown, used() - before)
  }
  try {
    while (frames < count) {
      const hangs = sleep(HANGS_MS, null, { ref: false }).then(() => Promise.reject(new Error('a question has no end')))
      await Promise.race([Promise.all(Array.from({ length: 8 }, one)), hangs])
      hangs.catch(() => {})
    }
  } finally {
    liar.close()
  }
  return { frames, ends, grownMib: grown / 2 ** 20, slowestMs }
}
