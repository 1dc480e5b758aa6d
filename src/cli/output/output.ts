/**
 * Writes all CLI output. It avoids `process.stdout` and `process.stderr`, because Node.js makes their pipes
 * non-blocking, which would make writes fail in the child command that shares them. Writes are asynchronous, so that a
 * stalled reader (`2>&1 | less`) cannot make holdfast miss a lease deadline.
 */
import { constants, fstatSync, openSync, readFileSync, write, writeSync } from 'node:fs'
import { Writable } from 'node:stream'
import { ENGINE } from '../../runtime/engine.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { escapeJson } from '../../util/controls.js'
import { CliError, EXIT } from '../exit.js'
import { SHELL } from '../process/shell.js'
import { printable } from './printable.js'

export { printable }

/**
 * Replaces `process.stderr` with a stream that discards its input. Node.js reads that property whenever a socket is
 * destroyed, which would create the real stream and make the pipe shared with the child command non-blocking.
 */
export function detachStderr(): void {
  const value = Object.assign(new Writable({ write: (_chunk, _encoding, done) => done() }), { fd: 2 })
  Object.defineProperty(process, 'stderr', { value, configurable: true })
}

/**
 * Discards console output from drivers. This also applies with HOLDFAST_DEBUG, since the output may contain passwords.
 */
export function muteLibraries(): void {
  detachStderr()
  for (const name of ['log', 'info', 'debug', 'warn', 'error', 'trace'] as const) console[name] = () => {}
}

/** A fast reader empties a full pipe at once, so a write is tried several times before it begins to pause. */
const FULL_PIPE = { tries: 4, maxPauseMs: 10 }
let queue: Promise<unknown> = Promise.resolve()

/** A longer write to a pipe can be mixed with the output of a command. */
export const PIPE_BUF = 4_096
/** Messages that wait for one write. Each write takes a turn of the event loop, which is long while jobs start. */
let batch: { text: string; written?: Promise<unknown> } | undefined

/** Queues a one-line message for stderr. The status line is erased first. */
export function say(message: string): void {
  const line = `holdfast: ${printable(message)}\n`
  if (batch?.written === queue && Buffer.byteLength(batch.text + line) <= PIPE_BUF) {
    batch.text += line
    return
  }
  const own: typeof batch = { text: line }
  batch = own
  queue = own.written = queue.then(() => {
    if (batch === own) batch = undefined
    const text = isStatusShown ? ERASE + own.text : own.text
    isStatusShown = false
    return writeAll(2, Buffer.from(text))
  })
}

let stdoutQueue: Promise<unknown> = Promise.resolve()

/** Queues output of a command, unchanged. If it cannot be written, it is dropped, and the result is the error. */
export function relay(fd: 1 | 2, bytes: Buffer): Promise<NodeJS.ErrnoException | null> {
  const written = (fd === 1 ? stdoutQueue : queue).then(() => writeAll(fd, bytes))
  if (fd === 1) stdoutQueue = written
  else queue = written
  return written
}

const ERASE = '\r\x1b[K'
let isStatusShown = false
let status: string | null = null
let isStatusQueued = false

/**
 * Shows a status line that is updated in place, or removes it if `text` is `null`. The text must fit the terminal. If
 * the terminal stalls, only the latest text is kept. A message erases the line until the next update.
 */
export function showStatus(text: string | null): void {
  status = text
  if (isStatusQueued) return
  isStatusQueued = true
  queue = queue.then(() => {
    isStatusQueued = false
    if (status === null && !isStatusShown) return
    isStatusShown = status !== null
    return writeAll(2, Buffer.from(ERASE + (status ?? '')))
  })
}

/** Writes JSON, or text made with `printable`, to stdout. See {@link printVerbatim} for the result. */
export const print = (text: string): Promise<boolean> => printVerbatim(escapeJson(text))

/**
 * Writes to stdout without escaping. Returns `false` if the reader has closed the pipe (`| head -1`).
 * @throws CliError (exit 74) on any other write error, so that partial output is not mistaken for a complete result.
 */
export async function printVerbatim(text: string): Promise<boolean> {
  const error = await writeAll(1, Buffer.from(text))
  if (!error) return true
  if (error.code === 'EPIPE') return false
  throw new CliError(`could not write to stdout (${error.code}); the output is incomplete`, {
    exitCode: EXIT.output,
    cause: error,
  })
}

/** Writes help text or a prompt to stderr unchanged. Errors are ignored, since there is nowhere to report them. */
export async function printError(text: string): Promise<void> {
  await writeAll(2, Buffer.from(text))
}

/** Waits until all queued messages are written, for at most `withinMs`. Returns whether they were. */
export async function flushMessages(withinMs: number): Promise<boolean> {
  const done = new AbortController()
  void Promise.all([queue, stdoutQueue]).then(() => done.abort())
  await sleep(systemEnvironment().clock, withinMs, { signal: done.signal, keepAlive: true })
  return done.signal.aborted
}

let writtenBytes = 0

/** Like {@link flushMessages}, but gives up only after `idleMs` in which nothing could be written. */
export async function flushWhileRead(idleMs: number): Promise<void> {
  for (let before = -1; before !== writtenBytes;) {
    before = writtenBytes
    await flushMessages(idleMs)
  }
}

/** Writes all bytes. Returns the error that stopped the write, or `null` on success. */
async function writeAll(fd: number, bytes: Buffer): Promise<NodeJS.ErrnoException | null> {
  for (let rest = bytes, refusals = 0; rest.length > 0;) {
    const result = await writeOnce(fd, rest)
    if (typeof result === 'number') {
      rest = rest.subarray(result)
      writtenBytes += result
      refusals = 0
    } else if (result.code !== 'EAGAIN') return result
    else if (++refusals > FULL_PIPE.tries)
      await sleep(systemEnvironment().clock, Math.min(refusals - FULL_PIPE.tries, FULL_PIPE.maxPauseMs), {
        keepAlive: true,
      })
  }
  return null
}

/** The start of `bytes` that a pipe keeps together, so that another writer's output cannot land inside a line. */
function wholeLines(bytes: Buffer): Buffer {
  const end = bytes.lastIndexOf('\n', PIPE_BUF - 1) + 1 || bytes.indexOf('\n') + 1
  return end > 0 ? bytes.subarray(0, end) : bytes
}

async function writeOnce(fd: number, bytes: Buffer): Promise<number | NodeJS.ErrnoException> {
  const own = nonBlockingDescriptor(fd)
  const isDivided = bytes.length > PIPE_BUF && pipes.has(fd)
  const piece = isDivided ? wholeLines(bytes) : bytes
  try {
    // A turn of the event loop for each piece would be slow.
    if (isDivided && own !== fd && ENGINE === 'node') return writeSync(own, piece)
  } catch {
    // The write below reports the error, unless the reader has made room by then.
  }
  // This also prints the refusal of an old Node.js, which lacks Promise.withResolvers().
  const promise = new Promise<number | NodeJS.ErrnoException>((resolve) =>
    write(own, piece, (error, written) => resolve(error ?? written)),
  )
  if (own !== fd) return promise
  blockingWrites++
  return promise.finally(() => blockingWrites--)
}

let blockingWrites = 0

/**
 * Call this before exiting if {@link flushMessages} has timed out. Node.js would wait for a thread that is blocked in a
 * write, as to a socket that nothing reads. Replacing the process ends that thread.
 */
export function abandonWrites(): void {
  if (blockingWrites === 0 || process.platform === 'win32') return
  process.once('exit', (code) => {
    try {
      process.execve?.(SHELL, [SHELL, '-c', `exit ${code}`], {})
    } catch {
      // Without a shell, the exit waits for the reader.
    }
  })
}

const O_ACCMODE = 3
const descriptors = new Map<number, number>()
const pipes = new Set<number>()

/**
 * Reopens a pipe or terminal as a private non-blocking descriptor, because a thread blocked in a write prevents Node.js
 * from exiting. Falls back to the shared descriptor.
 */
function nonBlockingDescriptor(fd: number): number {
  const cached = descriptors.get(fd)
  if (cached !== undefined) return cached
  let own = fd
  try {
    const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
    // For `bigint`, see `findFiles()` in descriptors.ts.
    const stats = fstatSync(fd, { bigint: true })
    if (stats.isFIFO()) pipes.add(fd)
    // Reopening must not make a read-only descriptor writable.
    const flags = /^flags:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, 'latin1'))?.[1]
    const isWritable = (Number.parseInt(flags ?? '0', 8) & O_ACCMODE) !== constants.O_RDONLY
    if (isWritable && (stats.isFIFO() || stats.isCharacterDevice()))
      own = openSync(`/dev/fd/${fd}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    // The descriptor is closed, or its file belongs to another user.
  }
  descriptors.set(fd, own)
  return own
}
