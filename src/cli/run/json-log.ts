import { close, constants, open, write } from 'node:fs'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { escapeJson } from '../../util/controls.js'
import { usageError } from '../exit.js'
import { describeOpenError } from '../output/file-errors.js'
import { say } from '../output/output.js'
import { maskPasswords } from '../output/printable.js'
import { withholdDescriptor } from '../process/descriptors.js'

/** How long to wait for pending writes at the end of a run. */
const FLUSH_TIMEOUT_MS = 2_000
/** Without O_NONBLOCK, opening a FIFO that has no reader would block. */
const OPEN_FLAGS =
  constants.O_WRONLY | constants.O_APPEND | constants.O_CREAT | constants.O_NONBLOCK | constants.O_NOCTTY

/**
 * The `--json-log` file. Each line is appended with one write, so several runs can share a file. A full or hung disk
 * loses lines and causes one message, but does not block or fail the run.
 */
export class JsonLog {
  readonly #path: string
  readonly #fd: number
  #queue: Promise<void> = Promise.resolve()
  #pending = 0
  #hasFailed = false
  #isTorn = false

  constructor(path: string, fd: number) {
    this.#path = path
    this.#fd = fd
  }

  write(record: Readonly<Record<string, unknown>>): void {
    this.#pending++
    this.#queue = this.#queue.then(
      () =>
        new Promise((resolve) => {
          const bytes = this.#encode(record)
          write(this.#fd, bytes, (error, written) => {
            this.#pending--
            this.#checkWrite(error, bytes.length - (written ?? 0))
            resolve()
          })
        }),
    )
  }

  /** Waits up to {@link FLUSH_TIMEOUT_MS} for pending writes. */
  async flush(): Promise<void> {
    const done = new AbortController()
    void this.#queue.then(() => done.abort())
    await sleep(systemEnvironment().clock, FLUSH_TIMEOUT_MS, { signal: done.signal, keepAlive: true })
    if (this.#pending > 0) this.#reportFailure('the write timed out')
  }

  async close(): Promise<void> {
    await this.flush()
    if (this.#pending === 0) close(this.#fd)
  }

  /** Encodes a record. After a partial write it starts a new line, so that only one record is corrupt. */
  #encode(record: Readonly<Record<string, unknown>>): Buffer {
    const json = JSON.stringify(record, (name, value) => (name === 'message' && value ? maskPasswords(value) : value))
    return Buffer.from(`${this.#isTorn ? '\n' : ''}${escapeJson(json)}\n`)
  }

  #checkWrite(error: NodeJS.ErrnoException | null, missing: number): void {
    if (!error) this.#isTorn = missing > 0
    if (error) this.#reportFailure(error.code ?? error.message)
    else if (missing > 0) this.#reportFailure(`a line was truncated by ${missing} bytes`)
  }

  #reportFailure(why: string): void {
    if (this.#hasFailed) return
    this.#hasFailed = true
    say(`could not write to --json-log ${this.#path} (${why}); the log is incomplete, but the run is not affected`)
  }
}

/** @throws CliError (exit 64) if the file cannot be opened for appending. */
export async function openJsonLog(path: string): Promise<JsonLog> {
  if (path === '' || path === '-') {
    throw usageError(`--json-log must be a file path, but got ${JSON.stringify(path)} (the command uses stdout)`)
  }
  const fd = await new Promise<number>((resolve, reject) =>
    open(path, OPEN_FLAGS, 0o600, (error, fd) => (error ? reject(openError(path, error.code)) : resolve(fd))),
  )
  withholdDescriptor(path)
  return new JsonLog(path, fd)
}

const openError = (path: string, code?: string): Error =>
  usageError(`--json-log must be a writable file, but got ${JSON.stringify(path)}: ${describeOpenError(code)}`)
