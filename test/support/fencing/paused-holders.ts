/** Starts the servers for all guards, and pairs of holder processes that tests can pause. */
import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Redis } from 'ioredis'
import { SeededRandom } from '../../../lab/simulation/index.js'
import { createLeases, type Leases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { mariadbServer } from '../servers/mariadb.js'
import { postgresServer } from '../servers/postgres.js'
import { establishedRedis } from '../servers/redis.js'
import { s3Server } from '../servers/s3.js'
import { type Endpoints, type Kind, migrate, openResource } from './fenced-resources.js'
import { fencedService } from './fenced-service.js'
import type { Command, WorkerEvent } from './fencing-worker.js'

const WORKER = fileURLToPath(new URL('./fencing-worker.js', import.meta.url))

/** Whether the holders call `advance`, and whether their writes are guarded. */
export type WriteMode = Pick<Command, 'advances' | 'guarded'>

export interface Rounds {
  readonly wrote: readonly string[]
  readonly refused: readonly string[]
  /** Errors other than a stale token. */
  readonly failed: readonly string[]
  /** Writes that were acknowledged but are missing. */
  readonly lost: readonly string[]
  /** Writes that were rejected but were applied. */
  readonly wronglyApplied: readonly string[]
}

export class FencingFixture {
  readonly endpoints: Endpoints
  readonly #redis: Redis
  readonly #leases: Leases
  readonly #ends: readonly (() => unknown)[]

  static async open(): Promise<FencingFixture> {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-fencing-'))
    const servers = [
      postgresServer(),
      mariadbServer(),
      establishedRedis(),
      s3Server(),
      fencedService(directory),
    ] as const
    const [postgres, mysql, redis, s3, http] = await Promise.all(servers)
    const ends = [postgres, mysql, redis, s3, http].map((server) => () => server.end())
    const remove = () => rmSync(directory, { recursive: true, force: true })
    const endpoints = { postgres: postgres.url(), mysql: mysql.config, redis: redis.url(), s3: s3.url, http: http.url }
    return new FencingFixture({ directory, ...endpoints }, [...ends, remove])
  }

  private constructor(endpoints: Endpoints, ends: readonly (() => unknown)[]) {
    this.endpoints = endpoints
    this.#ends = ends
    this.#redis = new Redis(endpoints.redis)
    this.#leases = createLeases(redisStore(this.#redis))
  }

  async end(): Promise<void> {
    await this.#leases.close()
    this.#redis.disconnect()
    for (const end of this.#ends) await end()
  }

  /** Force-revokes the lease, like an operator who mistakes a paused holder for a dead one. */
  free(name: string): Promise<unknown> {
    return this.#leases.revoke(name, { force: true })
  }

  async holders(kind: Kind): Promise<Holders> {
    const [a, b] = [new Worker(this.endpoints, 'a'), new Worker(this.endpoints, 'b')]
    await Promise.all([a.next(), b.next()])
    return new Holders(this, kind, a, b)
  }
}

export class Holders {
  readonly #fixture: FencingFixture
  readonly #kind: Kind
  readonly #a: Worker
  readonly #b: Worker

  constructor(fixture: FencingFixture, kind: Kind, a: Worker, b: Worker) {
    this.#fixture = fixture
    this.#kind = kind
    this.#a = a
    this.#b = b
  }

  /** The same two processes, working on another kind of resource. */
  using(kind: Kind): Holders {
    return new Holders(this.#fixture, kind, this.#a, this.#b)
  }

  async end(): Promise<void> {
    await Promise.all([this.#a.end(), this.#b.end()])
  }

  /**
   * A reads and is paused. B acquires the key, after a forced revocation if `free` is set and otherwise after expiry,
   * and reads. Then both write. Returns their results and the final content: `['refused a', 'wrote b', 'has b']`.
   */
  async pauseAndTakeOver(what: string, mode: WriteMode, first: 'a' | 'b', free = true): Promise<readonly string[]> {
    const [a, b] = [this.#a, this.#b]
    const { result, value } = await this.#withResource(what, async (name) => {
      const take: Command = { action: 'take', kind: this.#kind, name, ...mode }
      const write: Command = { ...take, action: 'write' }
      assert.equal((await a.request(take)).event, 'read')
      a.stop()
      if (free) await this.#fixture.free(name)
      assert.equal((await b.request(take)).event, 'read')
      const late = () => {
        a.resume()
        return a.request(write)
      }
      return first === 'a' ? [await late(), await b.request(write)] : [await b.request(write), await late()].reverse()
    })
    return [...result.map(({ event, id }) => `${event} ${id?.[0]}`), ...value.map((id) => `has ${id[0]}`)]
  }

  /** Both holders write continuously. In each round, one is paused at a random moment and the lease is revoked. */
  async rounds(count: number): Promise<Rounds> {
    const random = new SeededRandom(this.#kind)
    const workers = [this.#a, this.#b] as const
    const { result, value } = await this.#withResource('rounds', async (name) => {
      const work: Command = { action: 'work', kind: this.#kind, name, advances: true, guarded: true }
      const events: WorkerEvent[] = []
      const working = workers.map(async (worker) => {
        for (let last = await worker.request(work); last.event !== 'finished'; last = await worker.next())
          events.push(last)
      })
      for (let round = 0; round < count; round++) {
        await sleep(random.next() * 20)
        const victim = random.pick(workers)
        victim.stop()
        await this.#fixture.free(name)
        await sleep(random.next() * 15)
        victim.resume()
      }
      for (const worker of workers) worker.send({ ...work, action: 'finish' })
      await Promise.all(working)
      return events
    })
    const of = (event: WorkerEvent['event']) => result.filter((each) => each.event === event)
    const [wrote, refused] = [of('wrote'), of('refused')].map((all) => all.map(({ id = '' }) => id)) as [
      string[],
      string[],
    ]
    return {
      wrote,
      refused,
      failed: of('failed').map(({ error = '' }) => error),
      lost: wrote.filter((id) => !value.includes(id)),
      wronglyApplied: refused.filter((id) => value.includes(id)),
    }
  }

  /** Runs `body` on a new resource. Returns its result and the resource's final content. */
  async #withResource<T>(what: string, body: (name: string) => Promise<T>): Promise<{ result: T; value: string[] }> {
    // SQLite reserves table names that start with "sqlite_".
    const name = `of_${this.#kind}_${what}`.replaceAll('-', '_')
    await migrate(this.#kind, this.#fixture.endpoints, name)
    const resource = await openResource(this.#kind, this.#fixture.endpoints, name)
    try {
      const result = await body(name)
      return { result, value: JSON.parse(await resource.read()) }
    } finally {
      await resource.end?.()
    }
  }
}

class Worker {
  readonly #child: ChildProcess
  readonly #events: WorkerEvent[] = []
  #wake = () => {}

  constructor(endpoints: Endpoints, name: string) {
    this.#child = fork(WORKER, [JSON.stringify(endpoints), name])
    this.#child.on('message', (event: WorkerEvent) => {
      this.#events.push(event)
      this.#wake()
    })
    this.#child.on('exit', () => this.#wake())
  }

  async next(): Promise<WorkerEvent> {
    while (this.#events.length === 0) {
      if (this.#hasEnded) throw new Error(`a holder has ended (${this.#child.signalCode ?? this.#child.exitCode})`)
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    return this.#events.shift() as WorkerEvent
  }

  get #hasEnded(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null
  }

  send(command: Command): void {
    this.#child.send(command)
  }

  /** Sends a command and waits for the next event. */
  request(command: Command): Promise<WorkerEvent> {
    this.send(command)
    return this.next()
  }

  stop(): void {
    this.#child.kill('SIGSTOP')
  }

  resume(): void {
    this.#child.kill('SIGCONT')
  }

  async end(): Promise<void> {
    if (this.#hasEnded) return
    const gone = once(this.#child, 'exit')
    this.#child.kill('SIGKILL')
    await gone
  }
}
