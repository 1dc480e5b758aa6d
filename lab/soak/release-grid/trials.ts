/** Plays cells on all builds at once, as fast as the machine allows, and repeats those that look worse. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Build } from './build.js'
import type { Cell } from './cells.js'
import { findWorsenings, type Trial, type Worsening } from './judge.js'

/** A suspect gets `first` more trials, and `all` unless those clear it. It must be worse in `needed` of them. */
const REPEATS = { first: 2, all: 6, needed: 4 }
const PACE = { maxPrograms: 200, gapMs: 25, maxLagMs: 10 }
const STALL = { ttlShare: 1 / 80, tries: 3 }

export interface Row {
  readonly cell: Cell
  /** The past regression for which the cell is in every run. */
  readonly regression: string | undefined
  readonly first: Trial
  readonly repeats: readonly Trial[]
  readonly worsenings: readonly Worsening[]
}

export const isStalled = ({ ttl }: Cell, trial: Trial): boolean =>
  trial.some(({ stallMs }) => stallMs > ttl * STALL.ttlShare)

export class Trials {
  readonly #builds: readonly Build[]
  readonly #urls: Readonly<Record<Cell['store'], string>>
  #turn = Promise.resolve()
  #programs = 0

  constructor(builds: readonly Build[], urls: Readonly<Record<Cell['store'], string>>) {
    this.#builds = builds
    this.#urls = urls
  }

  /** The trial that raised a suspicion does not count, because among hundreds of cells some look worse by chance. */
  async examine(cell: Cell, regression?: string): Promise<Row> {
    const repeat = (length: number) => Promise.all(Array.from({ length }, () => this.#play(cell)))
    const looksWorse = (trials: readonly Trial[]) => findWorsenings(cell, trials, 1).length > 0
    const repeats = regression ? await repeat(REPEATS.all) : []
    const first = repeats[0] ?? (await this.#play(cell))
    if (!regression && looksWorse([first])) {
      repeats.push(...(await repeat(REPEATS.first)))
      if (looksWorse(repeats)) repeats.push(...(await repeat(REPEATS.all - REPEATS.first)))
    }
    return { cell, regression, first, repeats, worsenings: findWorsenings(cell, repeats, REPEATS.needed) }
  }

  async #play(cell: Cell, tries = STALL.tries): Promise<Trial> {
    this.#turn = this.#turn.then(() => this.#admit())
    await this.#turn
    const trial = await Promise.all(this.#builds.map((build) => build.play(cell, this.#urls[cell.store])))
    this.#programs -= this.#builds.length
    return tries > 1 && isStalled(cell, trial) ? this.#play(cell, tries - 1) : trial
  }

  async #admit(): Promise<void> {
    const lagMs = async () => Math.max(...(await Promise.all(this.#builds.map((build) => build.lagMs()))))
    do await sleep(PACE.gapMs * this.#builds.length)
    while (this.#programs >= PACE.maxPrograms || (await lagMs()) > PACE.maxLagMs)
    this.#programs += this.#builds.length
  }
}
