/** One of a job's replicas: a process that is replaced whenever it ends, and its proxies. */
import type { ChildProcess } from 'node:child_process'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { spawnOwned, stopChild } from '../../torture/servers/process.js'
import { type Fault, type Job, type Point, TTL_MS } from './plan.js'
import { DatabaseProxy } from './proxy.js'
import type { Command, Report, Sighting, WorkerConfig } from './worker.js'

const WORKER = fileURLToPath(new URL('./worker.js', import.meta.url))

export interface Observer {
  /** The attempt goes on when the promise resolves. At `commit` and `reply`, `client` is the guard's connection. */
  onPoint(replica: Replica, point: Point, details: Partial<Report> & { client?: Socket }): Promise<void>
  onSighting(sighting: Sighting): void
  onCrash(output: string): void
}

/** The build that a replica loads. */
export type Build = Pick<WorkerConfig, 'library' | 'isRelease'>

type Message = { id: number; report?: Report; sighting?: Sighting; result?: number }

export interface Strike {
  /** Until then, an attempt that waits for the fault does not go on. */
  readonly held?: Promise<unknown>
  /** Resolves when the fault is over. */
  readonly healed: Promise<unknown>
}

export class Replica {
  readonly #observer: Observer
  readonly #build: Build
  readonly #store: DatabaseProxy
  readonly #data: DatabaseProxy
  readonly #replies = new Map<number, (result?: number) => void>()
  #config!: WorkerConfig
  #child!: ChildProcess
  #ready!: Promise<unknown>
  #ended!: Promise<undefined>
  #isEnding = false
  #isClosed = false
  #lastId = 0
  #plannedAt: number | undefined

  constructor(url: string, observer: Observer, build: Build) {
    this.#observer = observer
    this.#build = build
    this.#store = new DatabaseProxy(url)
    this.#data = new DatabaseProxy(url, (point, client) => observer.onPoint(this, point, { client }))
  }

  async start(job: Job): Promise<void> {
    this.#config = { ...job, ...this.#build, storeUrl: await this.#store.listen(), dataUrl: await this.#data.listen() }
    this.#spawn()
    await this.#ready
  }

  /** Returns the planned time, which the process chooses if `at` is missing. */
  async schedule(at?: number): Promise<number | undefined> {
    this.#plannedAt = at
    this.#plannedAt = (await this.#request({ type: 'schedule', at })) ?? at
    return this.#plannedAt
  }

  async unschedule(): Promise<void> {
    this.#plannedAt = undefined
    await this.#request({ type: 'unschedule' })
  }

  strike({ kind, length }: Fault, client?: Socket): Strike {
    const outageMs = TTL_MS * (1.1 + 1.4 * length)
    const child = this.#child
    switch (kind) {
      case 'kill':
        return { healed: this.#replace(() => child.kill('SIGKILL')), held: this.#ended }
      case 'drain':
        // The work goes on after 300 ms, which is within about half of the drains.
        return {
          healed: this.#replace(() => this.#request({ type: 'drain', drainMs: Math.round(length * 700) })),
          held: sleep(300),
        }
      case 'pause':
        child.kill('SIGSTOP')
        return { healed: sleep(outageMs).then(() => child.kill('SIGCONT')) }
      case 'disconnect':
      case 'partition':
        return { healed: Promise.all([this.#store[kind](outageMs), this.#data[kind](outageMs)]) }
      case 'lost-reply':
        client?.destroy()
        // In half of the cases, the guard cannot look for its marker either.
        return { healed: length < 0.5 ? Promise.resolve() : this.#data.disconnect(length * 1_000) }
      case 'late-commit': {
        client?.destroy()
        const held = sleep(length * 1_500)
        return { held, healed: held }
      }
    }
  }

  async end(): Promise<void> {
    this.#isEnding = true
    this.#isClosed = true
    if (this.#child) await stopChild(this.#child, 'SIGKILL')
    this.#store.close()
    this.#data.close()
  }

  async #replace(end: () => unknown): Promise<void> {
    const isReplacing = this.#isEnding
    this.#isEnding = true
    end()
    if (isReplacing) return
    await this.#ended
    if (this.#isClosed) return
    this.#spawn()
    await this.#ready
    if (this.#plannedAt) await this.#request({ type: 'schedule', at: this.#plannedAt })
  }

  #spawn(): void {
    const args = ['--no-warnings', WORKER, JSON.stringify(this.#config)]
    const child = spawnOwned([process.execPath, args], { stdio: ['ignore', 'ignore', 'pipe', 'ipc'] })
    const ended = Promise.withResolvers<undefined>()
    let output = ''
    this.#child = child
    this.#ended = ended.promise
    this.#isEnding = false
    this.#ready = Promise.race([new Promise((resolve) => this.#replies.set(0, resolve)), ended.promise])
    child.stderr?.on('data', (chunk) => {
      output += chunk
    })
    child.on('message', async ({ id, report, sighting, result }: Message) => {
      if (sighting) return this.#observer.onSighting(sighting)
      if (!report) return this.#replies.get(id)?.(result)
      await this.#observer.onPoint(this, report.point, report)
      child.send({ id }, () => {})
    })
    child.on('close', (code, signal) => {
      if (!this.#isEnding || (code !== 0 && signal !== 'SIGKILL')) this.#observer.onCrash(output || `${signal ?? code}`)
      ended.resolve(undefined)
    })
  }

  #request(command: Command): Promise<number | undefined> {
    const { promise, resolve } = Promise.withResolvers<number | undefined>()
    this.#replies.set(++this.#lastId, resolve)
    this.#child.send({ id: this.#lastId, command }, () => {})
    return Promise.race([promise, this.#ended])
  }
}
