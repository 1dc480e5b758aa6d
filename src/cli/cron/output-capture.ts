import { execFile, spawn } from 'node:child_process'
import { closeSync, constants, fstatSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { promisify } from 'node:util'
import { ENGINE } from '../../runtime/engine.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { within } from '../../util/within.js'
import { flushMessages, relay, say } from '../output/output.js'
import { withoutSecrets } from '../process/secrets.js'
import { LinePrefixer } from './line-prefixer.js'

export const TAIL_BYTES = 16_384
/** With more unwritten output than this, the command has to wait. After its end, the pipes are emptied. */
const BACKLOG_BYTES = { running: 65_536, ended: 2_097_152 }
/** A process that escaped supervision can keep the pipes open. */
const CLOSE_TIMEOUT_MS = 1_000
const MKFIFO_TIMEOUT_MS = 10_000
/** Runs with little output never have to wait, so a reader that has stalled would let their output pile up. */
const MAX_LEFT_BYTES = 16_777_216
const FLUSH_TIMEOUT_MS = 10_000

/** The unwritten output of runs that have ended. */
let leftBytes = 0
let isDropping = false
let hasWarnedOfSockets = false
/** The pipes of processes that were left running on purpose, and where each leads. */
const leftOpen = new Map<Readable, 1 | 2>()

/** Once holdfast has exited, the next write to a pipe without a reader would kill the writer. */
function handOverPipes(): void {
  for (const [stream, fd] of leftOpen) {
    const warn = () => say('could not start cat, so a process that was left running gets SIGPIPE when it writes')
    try {
      spawn('cat', { stdio: [stream, fd, 'ignore'], cwd: '/', detached: true, env: withoutSecrets(process.env) })
        .on('error', warn)
        .unref()
      stream.destroy()
    } catch {
      warn()
    }
  }
}

function warnOfSockets(error: unknown): void {
  if (hasWarnedOfSockets) return
  hasWarnedOfSockets = true
  say(`commands cannot open /dev/stdout without mkfifo and a writable TMPDIR (${errorMessage(error)})`)
}

/** Gives a slow reader time for output that a command without a capture would have waited to write. */
export async function flushOutput(): Promise<void> {
  handOverPipes()
  if (leftBytes > 0) await flushMessages(FLUSH_TIMEOUT_MS)
  if (leftBytes > 0) say(`nothing reads the output of the commands; exiting with ${leftBytes} bytes unwritten`)
}

/** Whether stdout and stderr lead to one place, as with `2>&1`, a terminal or the journal. */
function isOutputJoined(): boolean {
  const [out, error] = [fstatSync(1, { bigint: true }), fstatSync(2, { bigint: true })]
  return out.ino !== 0n && out.ino === error.ino && out.dev === error.dev
}

/** Passes a command's stdout and stderr on, and keeps the end of both. */
export class OutputCapture {
  stdio: readonly [number | 'pipe', number | 'pipe'] = ['pipe', 'pipe']
  readonly #streams = new Map<Readable, { readonly fd: 1 | 2; readonly closed: Promise<unknown> }>()
  readonly #flushes: (() => void)[] = []
  #prefix: string | undefined
  #tail = Buffer.alloc(0)
  #maxBacklog = BACKLOG_BYTES.running
  #backlog = 0
  #isFinished = false

  /** The pipes of Node.js are sockets, on which `> /dev/stderr` fails on Linux, so named pipes are used there. */
  static async open(prefix?: string): Promise<OutputCapture> {
    const capture = new OutputCapture()
    capture.#prefix = prefix
    // Other runtimes do not read from a socket that was created from a descriptor. On macOS, the reader of a
    // named pipe would not learn that its last writer has closed it.
    if (ENGINE === 'node' && process.platform === 'linux') await capture.#openNamedPipes().catch(warnOfSockets)
    return capture
  }

  async #openNamedPipes(): Promise<void> {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
    const opened: number[] = []
    try {
      // Two pipes would lose the order between the command's stdout and stderr.
      const targets = isOutputJoined() ? ([2] as const) : ([1, 2] as const)
      const paths = targets.map((fd) => join(directory, String(fd)))
      await promisify(execFile)('mkfifo', paths, { timeout: MKFIFO_TIMEOUT_MS, killSignal: 'SIGKILL' })
      for (const flags of [constants.O_RDONLY | constants.O_NONBLOCK, constants.O_WRONLY])
        for (const path of paths) opened.push(openSync(path, flags))
      for (const target of targets) this.read(new Socket({ fd: opened.shift() as number, writable: false }), target)
      const [out, error = out] = opened.splice(0) as [number, number?]
      this.stdio = [out, error]
    } finally {
      for (const fd of opened) closeSync(fd)
      rmSync(directory, { recursive: true, force: true })
    }
  }

  read(stream: Readable, fd: 1 | 2): void {
    let backlog = 0
    const count = (bytes: number) => {
      backlog += bytes
      this.#backlog += bytes
      if (this.#isFinished) leftBytes += bytes
    }
    this.#streams.set(stream, {
      fd,
      closed: new Promise((resolve) => stream.on('error', resolve).on('close', resolve)),
    })
    const write = (chunk: Buffer) => {
      if (chunk.length === 0) return
      const wasDropping = isDropping
      isDropping = leftBytes > MAX_LEFT_BYTES
      if (isDropping && !wasDropping) say('nothing reads the output of the commands; dropping it until that changes')
      if (isDropping) return
      count(chunk.length)
      if (backlog > this.#maxBacklog) stream.pause()
      void relay(fd, chunk).then(() => {
        count(-chunk.length)
        if (backlog <= this.#maxBacklog) stream.resume()
      })
    }
    const lines = this.#prefix === undefined ? undefined : new LinePrefixer(this.#prefix)
    const flush = () => lines && write(lines.flush())
    this.#flushes.push(flush)
    stream.on('end', flush).on('data', (chunk: Buffer) => {
      this.#tail = Buffer.concat([this.#tail, chunk]).subarray(-TAIL_BYTES)
      write(lines?.push(chunk) ?? chunk)
    })
  }

  /** Call this once, when the command has ended. Resolves with the end of its output. */
  async finish(leavesProcesses = false): Promise<Buffer> {
    for (const fd of new Set(this.stdio)) if (fd !== 'pipe') closeSync(fd)
    this.#maxBacklog = BACKLOG_BYTES.ended
    for (const stream of this.#streams.keys()) stream.resume()
    const closings = [...this.#streams].map(([stream, { fd, closed }]) => {
      if (leavesProcesses) leftOpen.set(stream, fd)
      return closed.then(() => leftOpen.delete(stream))
    })
    await within(systemEnvironment().clock, CLOSE_TIMEOUT_MS, Promise.all(closings))
    for (const flush of this.#flushes) flush()
    this.#isFinished = true
    leftBytes += this.#backlog
    // The cut may have divided a character of UTF-8, which a strict reader would refuse.
    const isWhole = (byte: number, index: number) => (byte & 0xc0) !== 0x80 || index === 3
    return this.#tail.length < TAIL_BYTES ? this.#tail : this.#tail.subarray(this.#tail.findIndex(isWhole))
  }
}
