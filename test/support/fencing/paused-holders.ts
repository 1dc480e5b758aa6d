/** Two holders of one lease, in processes that can be stopped, on something that has a guard; with every server that is needed. */
import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Redis } from 'ioredis'
import { createLeases, type Leases } from '../../../src/index.js'
import { SeededRandom } from '../../../src/simulation/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { mariadbServer } from '../servers/mariadb.js'
import { postgresServer } from '../servers/postgres.js'
import { establishedRedis } from '../servers/redis.js'
import { s3Server } from '../servers/s3.js'
import { type Kind, migrate, openResource, type Places } from './fenced-resources.js'
import { fencedService } from './fenced-service.js'
import type { Order, Told } from './fencing-worker.js'

const WORKER = fileURLToPath(new URL('./fencing-worker.js', import.meta.url))

/** How the two write. */
export type Way = Pick<Order, 'advances' | 'guarded'>

export interface Rounds {
  readonly wrote: readonly string[]
  readonly refused: readonly string[]
  /** Errors that say neither. */
  readonly failed: readonly string[]
  /** Acknowledged, and not there. */
  readonly lost: readonly string[]
  /** Refused, and there all the same. */
  readonly sneaked: readonly string[]
}

export class Stage {
  readonly places: Places
  readonly #redis: Redis
  readonly #leases: Leases
  readonly #ends: readonly (() => unknown)[]

  static async open(): Promise<Stage> {
    const folder = mkdtempSync(join(tmpdir(), 'holdfast-fencing-'))
    const servers = [postgresServer(), mariadbServer(), establishedRedis(), s3Server(), fencedService(folder)] as const
    const [postgres, mysql, redis, s3, http] = await Promise.all(servers)
    const ends = [postgres, mysql, redis, s3, http].map((server) => () => server.end())
    const remove = () => rmSync(folder, { recursive: true, force: true })
    const places = { postgres: postgres.url(), mysql: mysql.config, redis: redis.url(), s3: s3.url, http: http.url }
    return new Stage({ folder, ...places }, [...ends, remove])
  }

  private constructor(places: Places, ends: readonly (() => unknown)[]) {
    this.places = places
    this.#ends = ends
    this.#redis = new Redis(places.redis)
    this.#leases = createLeases(redisStore(this.#redis))
  }

  async end(): Promise<void> {
    await this.#leases.close()
    this.#redis.disconnect()
    for (const end of this.#ends) await end()
  }

  /** As an operator would, who does not know that the holder is only stopped. */
  free(name: string): Promise<unknown> {
    return this.#leases.revoke(name, { force: true })
  }

  async holders(kind: Kind): Promise<Holders> {
    const [a, b] = [new Worker(this.places, 'a'), new Worker(this.places, 'b')]
    await Promise.all([a.next(), b.next()])
    return new Holders(this, kind, a, b)
  }
}

export class Holders {
  readonly #stage: Stage
  readonly #kind: Kind
  readonly #a: Worker
  readonly #b: Worker

  constructor(stage: Stage, kind: Kind, a: Worker, b: Worker) {
    this.#stage = stage
    this.#kind = kind
    this.#a = a
    this.#b = b
  }

  /** The same two processes, working on another kind of resource. */
  using(kind: Kind): Holders {
    return new Holders(this.#stage, kind, this.#a, this.#b)
  }

  async end(): Promise<void> {
    await Promise.all([this.#a.end(), this.#b.end()])
  }

  /**
   * A has read and is stopped; B takes over, when A's lease has ended or (`free`) is ended by force, and reads; then both write. What each was
   * told, and whose writes are there: `['refused a', 'wrote b', 'has b']`.
   */
  async story(what: string, way: Way, first: 'a' | 'b', free = true): Promise<readonly string[]> {
    const [a, b] = [this.#a, this.#b]
    const { played, value } = await this.#on(what, async (name) => {
      const take: Order = { order: 'take', kind: this.#kind, name, ...way }
      const write: Order = { ...take, order: 'write' }
      assert.equal((await a.ask(take)).event, 'read')
      a.stop()
      if (free) await this.#stage.free(name)
      assert.equal((await b.ask(take)).event, 'read')
      const late = () => {
        a.goOn()
        return a.ask(write)
      }
      return first === 'a' ? [await late(), await b.ask(write)] : [await b.ask(write), await late()].reverse()
    })
    return [...played.map(({ event, id }) => `${event} ${id?.[0]}`), ...value.map((id) => `has ${id[0]}`)]
  }

  /** Both write over and over, and so often one of them is stopped, at whatever moment, and the key given to the other. */
  async rounds(count: number): Promise<Rounds> {
    const random = new SeededRandom(this.#kind)
    const workers = [this.#a, this.#b] as const
    const { played, value } = await this.#on('rounds', async (name) => {
      const work: Order = { order: 'work', kind: this.#kind, name, advances: true, guarded: true }
      const told: Told[] = []
      const working = workers.map(async (worker) => {
        for (let last = await worker.ask(work); last.event !== 'rested'; last = await worker.next()) told.push(last)
      })
      for (let round = 0; round < count; round++) {
        await sleep(random.next() * 20)
        const victim = random.pick(workers)
        victim.stop()
        await this.#stage.free(name)
        await sleep(random.next() * 15)
        victim.goOn()
      }
      for (const worker of workers) worker.say({ ...work, order: 'rest' })
      await Promise.all(working)
      return told
    })
    const of = (event: Told['event']) => played.filter((each) => each.event === event)
    const [wrote, refused] = [of('wrote'), of('refused')].map((all) => all.map(({ id = '' }) => id)) as [
      string[],
      string[],
    ]
    return {
      wrote,
      refused,
      failed: of('failed').map(({ error = '' }) => error),
      lost: wrote.filter((id) => !value.includes(id)),
      sneaked: refused.filter((id) => value.includes(id)),
    }
  }

  /** What `play` came to with a resource of its own, and what stands there in the end. */
  async #on<T>(what: string, play: (name: string) => Promise<T>): Promise<{ played: T; value: string[] }> {
    // No table of SQLite may begin with its name.
    const name = `of_${this.#kind}_${what}`.replaceAll('-', '_')
    await migrate(this.#kind, this.#stage.places, name)
    const resource = await openResource(this.#kind, this.#stage.places, name)
    try {
      const played = await play(name)
      return { played, value: JSON.parse(await resource.read()) }
    } finally {
      await resource.end?.()
    }
  }
}

class Worker {
  readonly #child: ChildProcess
  readonly #told: Told[] = []
  #wake = () => {}

  constructor(places: Places, me: string) {
    this.#child = fork(WORKER, [JSON.stringify(places), me])
    this.#child.on('message', (told: Told) => {
      this.#told.push(told)
      this.#wake()
    })
    this.#child.on('exit', () => this.#wake())
  }

  async next(): Promise<Told> {
    while (this.#told.length === 0) {
      if (this.#hasEnded) throw new Error(`a holder has ended (${this.#child.signalCode ?? this.#child.exitCode})`)
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    return this.#told.shift() as Told
  }

  get #hasEnded(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null
  }

  say(order: Order): void {
    this.#child.send(order)
  }

  /** What it says to that. */
  ask(order: Order): Promise<Told> {
    this.say(order)
    return this.next()
  }

  stop(): void {
    this.#child.kill('SIGSTOP')
  }

  goOn(): void {
    this.#child.kill('SIGCONT')
  }

  async end(): Promise<void> {
    if (this.#hasEnded) return
    const gone = once(this.#child, 'exit')
    this.#child.kill('SIGKILL')
    await gone
  }
}
