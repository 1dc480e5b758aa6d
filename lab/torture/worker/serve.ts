/** The main loop of a worker: acquire, read, check validity, write, release. */
import { readSync } from 'node:fs'
import { isMainThread } from 'node:worker_threads'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { errorMessage } from '../../../src/util/error-message.js'
import type { Workload } from '../names.js'
import type { Versions } from '../resources.js'
import { delay, now } from '../time.js'
import type { Grant, Instruction, LockClient, Section, Side, WorkerConfig, WorkerEvent } from './protocol.js'
import { enterThread, redirectSockets, redirectThreads } from './redirect.js'

/** The pauses between attempts bound the request rate. */
const REST_MS = 80
/** A worker that returns at once exposes a store that does not let the others take turns. */
const SERVICE_REST_MS = 10
const REST_AFTER_ERROR_MS = 250
/** How often the holder's deadline is read. */
const SAMPLE_MS = 50
const WRITE_CHANCE = 1 / 3

export const send = (event: WorkerEvent, sent = () => {}): void =>
  void process.send?.(event, undefined, undefined, sent)

/** Reports a failed store call. A client that retries it would otherwise wait without explanation. */
export const reportStoreError = (error: unknown): void => send({ type: 'store-error', message: errorMessage(error) })

/** Turns this process into a worker that tests the lock implementation returned by `open`. */
export function serveWorker(open: (config: WorkerConfig) => Promise<LockClient>): void {
  if (!isMainThread) return void enterThread()
  let worker: Promise<Worker> | undefined
  process.on('disconnect', () => process.exit())
  process.on('uncaughtException', (error) =>
    send({ type: 'error', message: errorMessage(error), expected: false }, () => process.exit(1)),
  )
  process.on('message', async (instruction: Instruction) => {
    if (instruction.type !== 'start') return (await worker)?.handle(instruction)
    const { config, proxyPort } = instruction
    redirectSockets(proxyPort)
    redirectThreads(proxyPort)
    worker = open(config).then((client) => new Worker(client, config.isService ? SERVICE_REST_MS : REST_MS))
  })
}

class Worker {
  readonly #client: LockClient
  readonly #restMs: number
  #stop = new AbortController()
  #loop = Promise.resolve()
  #holds = 0
  #section: CriticalSection | undefined

  constructor(client: LockClient, restMs: number) {
    this.#client = client
    this.#restMs = restMs
  }

  async handle(instruction: Exclude<Instruction, { type: 'start' }>): Promise<void> {
    if ('hold' in instruction && instruction.hold !== this.#holds) return
    switch (instruction.type) {
      case 'workload':
        return this.#switchTo(instruction.workload, instruction.side)
      case 'campaign':
      case 'call':
        return this.#client.serve?.(instruction).catch((error) => this.#report(error))
      case 'check':
        return this.#section?.checkEarly()
      case 'read':
        return this.#section?.write(instruction.versions)
      case 'written':
        return this.#section?.end()
      case 'block':
        readSync(0, Buffer.alloc(1))
        // No timer has run yet, so only an implementation that reads the clock notices the loss.
        return this.#section?.checkEarly()
      case 'inspect': {
        const { keys } = instruction
        const locked = await Promise.all(keys.map((key) => this.#client.isLocked(key).catch(() => true)))
        return send({ type: 'locked', keys: keys.filter((_, index) => locked[index]) })
      }
      case 'close':
        await this.#client.close().catch((error) => this.#report(error))
        // The process now exits, unless the client has left a socket or timer behind.
        process.channel?.unref()
    }
  }

  #switchTo(workload: Workload | null, side: Side | undefined): void {
    this.#stop.abort()
    this.#stop = new AbortController()
    const { signal } = this.#stop
    this.#loop = this.#loop.then(async () => {
      send({ type: 'running', workload, side })
      while (workload && !signal.aborted) await delay(await this.#attempt(workload, signal, side), signal)
    })
  }

  /** Returns the pause before the next attempt. */
  async #attempt(workload: Workload, signal: AbortSignal, given: Side | undefined): Promise<number> {
    const side = given ?? (systemEnvironment().random.next() < WRITE_CHANCE ? 'write' : 'read')
    const isShared = workload === 'read-write' && side === 'read'
    const section: Section = (grant, slot) => {
      const at = now()
      const { key, remainingMs } = grant
      const fence = isShared ? null : grant.fence
      const deadline = at + remainingMs
      send({ type: 'acquired', hold: ++this.#holds, workload, key, fence, slot, isShared, at, deadline })
      this.#section = new CriticalSection(grant, deadline)
      return this.#section.run()
    }
    // A schedule acquires its key by itself, at each planned time.
    if (workload !== 'schedule') send({ type: 'calling', key: workload, at: now() })
    try {
      await this.#client.attempt(workload, section, signal, side)
      send({ type: 'returned', at: now(), hasFailed: false })
      return this.#restMs
    } catch (error) {
      send({ type: 'returned', at: now(), hasFailed: true })
      if (!signal.aborted || (error as Error).name !== 'AbortError') this.#report(error)
      return REST_AFTER_ERROR_MS
    }
  }

  #report(error: unknown): void {
    send({ type: 'error', message: errorMessage(error), expected: this.#client.isExpected(error) })
  }
}

class CriticalSection {
  readonly #grant: Grant
  readonly #done = new AbortController()
  #deadline: number
  #state: 'reading' | 'checked' | 'writing' = 'reading'
  #lostAt: number | undefined

  constructor(grant: Grant, deadline: number) {
    this.#grant = grant
    this.#deadline = deadline
  }

  async run(): Promise<void> {
    const { signal } = this.#done
    this.#grant.signal.addEventListener('abort', () => this.#onLost(), { once: true })
    for (; !signal.aborted; await delay(SAMPLE_MS, signal)) this.#isValid()
    send({ type: 'ended', at: this.#lostAt ?? now(), lost: this.#lostAt !== undefined })
  }

  checkEarly(): void {
    if (this.#done.signal.aborted || !this.#isValid() || this.#state !== 'reading') return
    this.#state = 'checked'
    send({ type: 'checked' })
  }

  /** The lock is kept until the write is acknowledged. */
  write(versions: Versions): void {
    if (this.#done.signal.aborted || this.#state === 'writing') return
    if (!this.#isValid() && this.#state === 'reading') return
    this.#state = 'writing'
    send({ type: 'write', versions, at: now() })
  }

  end(): void {
    this.#done.abort()
  }

  /** Reads the clock before the remaining time, so that a stall can only make the reported deadline earlier. */
  #isValid(): boolean {
    const at = now()
    const { remainingMs, signal } = this.#grant
    if (remainingMs <= 0 || signal.aborted) this.#onLost()
    else if (at + remainingMs > this.#deadline + 1) {
      this.#deadline = at + remainingMs
      send({ type: 'renewed', deadline: this.#deadline })
    }
    return this.#lostAt === undefined
  }

  #onLost(): void {
    this.#lostAt ??= now()
    if (this.#state === 'reading') this.end()
  }
}
