/**
 * Passes the output of commands on through holdfast. A command that shared holdfast's stdout would empty a log file
 * by opening `/dev/stdout`, could not open it on a socket, and would die of SIGPIPE once the reader had ended.
 */
import { spawn } from 'node:child_process'
import { closeSync, fstatSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { systemEnvironment, type Timer } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { within } from '../../util/within.js'
import { flushWhileRead, relay, say } from '../output/output.js'
import { attempt, openFilesLimit, withoutInherited } from '../process/descriptors.js'
import { hasMadePipes, openPipe, type Pipe, readPipe, SUPPORTS_PIPES } from '../process/pipes.js'
import { withoutSecrets } from '../process/secrets.js'
import { SHELL } from '../process/shell.js'
import { LineKeeper } from './line-keeper.js'
import { LinePrefixer } from './line-prefixer.js'

export const TAIL_BYTES = 16_384
/** With more unwritten output than this, the command has to wait. After its end, the pipes are emptied. */
const BACKLOG_BYTES = { running: 65_536, ended: 2_097_152 }
/** A process that escaped supervision can keep the pipes open. */
const CLOSE_TIMEOUT_MS = 1_000
/** Without a prefix, the start of a line waits this long for the rest. */
const LINE_TIMEOUT_MS = 1_000
/** Runs with little output never have to wait, so a reader that has stalled would let their output pile up. */
const MAX_LEFT_BYTES = 1_048_576
const FLUSH_TIMEOUT_MS = 10_000
/** The share of the limit on open files that {@link OutputCapture.protect} may use. */
const DESCRIPTOR_SHARE = 0.25
/** Starts `cat` when descriptor 3 closes, which is after holdfast has written what it had read. */
const HAND_OVER_SCRIPT = 'read -r line <&3; exec cat 3<&-'

type Target = 1 | 2

/** The unwritten output of runs that have ended, by the key of their job. */
const leftBytes = new Map<string, number>()
const allLeftBytes = (): number => leftBytes.values().reduce((sum, bytes) => sum + bytes, 0)
/** The pipes that processes have kept open after their run, and where each leads. */
const leftOpen = new Map<Readable, { readonly fd: Target; flush(): void }>()
let openPipes = 0
const said = new Set<string>()

function sayOnce(cause: string, message: string): void {
  if (!said.has(cause)) say(message)
  said.add(cause)
}

/** Whether the job must not run here for now, because it would add to output that nothing reads. */
export const isOutputBackedUp = (key: string): boolean => leftBytes.has(key) && allLeftBytes() > MAX_LEFT_BYTES

/** Once holdfast has exited, the next write to a pipe without a reader would kill the writer. */
function handOverPipes(): void {
  for (const [stream, { fd, flush }] of leftOpen) {
    if (stream.destroyed) continue
    const warn = () => say('could not start cat, so a process that was left running gets SIGPIPE when it writes')
    try {
      const stdio = withoutInherited([stream, fd, fd, 'pipe'] as const)
      spawn(SHELL, ['-c', HAND_OVER_SCRIPT], { stdio, cwd: '/', detached: true, env: withoutSecrets(process.env) })
        .on('error', warn)
        .unref()
    } catch {
      warn()
    }
    // Each read emits `data`.
    while (stream.readableLength > 0) stream.read(stream.readableLength)
    flush()
    stream.destroy()
  }
}

/** Gives a slow reader time for output that a command without a capture would have waited to write. */
export async function flushOutput(): Promise<void> {
  handOverPipes()
  if (leftBytes.size > 0) await flushWhileRead(FLUSH_TIMEOUT_MS)
  if (leftBytes.size > 0)
    say(`nothing reads the output of the commands; exiting with ${allLeftBytes()} bytes unwritten`)
}

const statOf = (fd: Target) => fstatSync(fd, { bigint: true })

/** Whether stdout and stderr lead to one place, as with `2>&1`, a terminal or the journal. */
function isOutputJoined(): boolean {
  const [out, error] = [statOf(1), statOf(2)]
  return out.ino !== 0n && out.ino === error.ino && out.dev === error.dev
}

/** Passes a command's stdout and stderr on, and keeps the end of both. */
export class OutputCapture {
  stdio: readonly [number | 'pipe' | 'inherit', number | 'pipe' | 'inherit'] = ['pipe', 'pipe']
  readonly #streams = new Map<Readable, { readonly fd: Target; readonly closed: Promise<unknown>; flush(): void }>()
  readonly #key: string
  readonly #prefix: string | undefined
  #keepsTail = true
  #tail = Buffer.alloc(0)
  #maxBacklog = BACKLOG_BYTES.running
  #backlog = 0
  #isFinished = false

  private constructor(key: string, prefix?: string) {
    this.#key = key
    this.#prefix = prefix
  }

  /** Captures both streams, through sockets if there are no real pipes. */
  static async open(key: string, prefix?: string): Promise<OutputCapture> {
    const capture = new OutputCapture(key, prefix)
    const warn = (error: unknown) =>
      sayOnce('sockets', `commands cannot open /dev/stdout, because no pipe could be made (${errorMessage(error)})`)
    if (SUPPORTS_PIPES) await capture.#openPipes([1, 2]).catch(warn)
    return capture
  }

  /**
   * Captures the streams that do not lead to a device such as a terminal, and does not keep their end. Without real
   * pipes, it captures nothing, because a socket would break commands that work without a capture.
   */
  static async protect(key: string): Promise<OutputCapture | undefined> {
    const targets = ([1, 2] as const).filter((fd) => !statOf(fd).isCharacterDevice())
    if (targets.length === 0 || !hasMadePipes()) return undefined
    const capture = new OutputCapture(key)
    capture.#keepsTail = false
    const needed = 2 * (openPipes + targets.length)
    try {
      if (needed > DESCRIPTOR_SHARE * (attempt(openFilesLimit) ?? 0)) throw new Error('raise the limit on open files')
      await capture.#openPipes(targets)
      return capture
    } catch (error) {
      sayOnce(
        'shared',
        `could not make a pipe (${errorMessage(error)}), so some commands write directly to holdfast's output. ` +
          'If one of them opens /dev/stdout, that can fail or truncate a log',
      )
      return undefined
    }
  }

  async #openPipes(wanted: readonly Target[]): Promise<void> {
    // Two pipes would lose the order between the command's stdout and stderr.
    const isJoined = isOutputJoined()
    const targets = isJoined ? ([2] as const) : wanted
    const pipes = new Map<Target, Pipe>()
    openPipes += targets.length
    try {
      for (const target of targets) pipes.set(target, await openPipe())
    } catch (error) {
      openPipes -= targets.length
      for (const { reader, writer } of pipes.values()) for (const fd of [reader, writer]) closeSync(fd)
      throw error
    }
    for (const [target, pipe] of pipes)
      this.read(
        readPipe(pipe).on('close', () => openPipes--),
        target,
      )
    this.stdio = [pipes.get(isJoined ? 2 : 1)?.writer ?? 'inherit', pipes.get(2)?.writer ?? 'inherit']
  }

  read(stream: Readable, fd: Target): void {
    let backlog = 0
    const count = (bytes: number) => {
      backlog += bytes
      this.#backlog += bytes
      if (this.#isFinished) this.#countLeft(bytes)
    }
    const write = (chunk: Buffer) => {
      if (chunk.length === 0) return
      count(chunk.length)
      if (backlog > this.#maxBacklog) stream.pause()
      void relay(fd, chunk).then((error) => {
        // A failure of stderr cannot be reported.
        if (error && fd === 1)
          sayOnce('lost', `could not write to stdout (${error.code}); the output of commands is being lost`)
        else if (fd === 1) said.delete('lost')
        count(-chunk.length)
        if (backlog <= this.#maxBacklog) stream.resume()
      })
    }
    const lines = this.#prefix === undefined ? new LineKeeper() : new LinePrefixer(this.#prefix)
    const flush = () => write(lines.flush())
    let timer: Timer | undefined
    const flushSoon = () => {
      timer?.cancel()
      // A stream that is paused may have the rest already.
      const onTimeout = () => (stream.isPaused() && !stream.destroyed ? flushSoon() : flush())
      timer = systemEnvironment().clock.timer(LINE_TIMEOUT_MS, onTimeout, { afterIo: true })
    }
    const closed = new Promise((resolve) => stream.on('error', resolve).on('close', resolve))
    this.#streams.set(stream, { fd, closed, flush })
    stream.on('end', flush).on('data', (chunk: Buffer) => {
      if (this.#keepsTail) this.#tail = Buffer.concat([this.#tail, chunk]).subarray(-TAIL_BYTES)
      write(lines.push(chunk))
      if (lines instanceof LineKeeper) flushSoon()
    })
  }

  #countLeft(bytes: number): void {
    const left = (leftBytes.get(this.#key) ?? 0) + bytes
    if (left > 0) leftBytes.set(this.#key, left)
    else leftBytes.delete(this.#key)
  }

  /**
   * Call this once, when the command has ended. Resolves with the end of its output. With `handsOver`, a process that
   * keeps a pipe open can go on writing after holdfast has exited.
   */
  async finish(handsOver = true): Promise<Buffer> {
    for (const fd of new Set(this.stdio)) if (typeof fd === 'number') closeSync(fd)
    this.#maxBacklog = BACKLOG_BYTES.ended
    for (const stream of this.#streams.keys()) stream.resume()
    const closings = [...this.#streams].map(([stream, reading]) => {
      if (handsOver) leftOpen.set(stream, reading)
      return reading.closed.then(() => leftOpen.delete(stream))
    })
    await within(systemEnvironment().clock, CLOSE_TIMEOUT_MS, Promise.all(closings))
    for (const { flush } of this.#streams.values()) flush()
    this.#isFinished = true
    this.#countLeft(this.#backlog)
    // The cut may have divided a character of UTF-8, which a strict reader would refuse.
    const isWhole = (byte: number, index: number) => (byte & 0xc0) !== 0x80 || index === 3
    return this.#tail.length < TAIL_BYTES ? this.#tail : this.#tail.subarray(this.#tail.findIndex(isWhole))
  }
}
