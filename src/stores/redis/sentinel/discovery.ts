/** Finds the current master by querying all configured sentinels in parallel. */

import type { Clock, Timer } from '../../../runtime/environment.js'
import type { Finding } from '../../../store.js'
import { type Address, formatAddress } from '../../../util/address.js'
import { formatMs } from '../../../util/message-style.js'
import { silenceError, silenceOf } from '../../../util/timeout-error.js'
import type { StoreWarnings } from '../../../util/warnings.js'
import { resultWithin } from '../../../util/within.js'
import { describeSentinelFailure } from '../errors.js'
import { DEPARTED_MS, judgeContact, requiredReports } from './contact.js'
import type { SentinelSource } from './drivers.js'
import { type MasterReport, SentinelConnection } from './report.js'

/** The time limit for the remaining sentinels if enough of them have reported the master. */
const RESPONSE_TIMEOUT_MS = 500
/** The time limit otherwise. It allows for connecting to distant sentinels, and for a delay in this process or host. */
const FIRST_RESPONSE_TIMEOUT_MS = 1_500
/** A new connection may have been opened during an outage, so a second one joins it after this long without a reply. */
const SECOND_CONNECTION_MS = 750

export interface Discovery {
  readonly address: Address
  /** When the sentinels were asked. */
  readonly askedAt: number
  /** How long after `askedAt` their contact with the other sentinels counts. */
  readonly validMs: number
}

export class MasterDiscovery {
  readonly #source: SentinelSource
  readonly #connections: (SentinelConnection | undefined)[]
  readonly #warnings: StoreWarnings
  #pending: Promise<Discovery> | null = null
  #findings: readonly Finding[] = []

  constructor(source: SentinelSource, warnings: StoreWarnings) {
    // A sentinel that is listed twice must not have two votes.
    const sentinels = [...new Map(source.sentinels.map((each) => [formatAddress(each), each])).values()]
    this.#source = { ...source, sentinels }
    this.#warnings = warnings
    this.#connections = sentinels.map(() => undefined)
  }

  /** Returns the address of the current master. On failure, the error lists the result from each sentinel. */
  findMaster(clock: Clock): Promise<Discovery> {
    if (this.#pending) return this.#pending
    const pending = this.#queryAll(clock).finally(() => {
      if (this.#pending === pending) this.#pending = null
    })
    this.#pending = pending
    return pending
  }

  /** Closes the sentinel connections. A pending query fails, and the next one reopens them. */
  close(): void {
    for (const connection of this.#connections) connection?.end(new Error('the connection was closed'))
    this.#connections.fill(undefined)
    this.#pending = null
  }

  findings(): readonly Finding[] {
    return this.#findings
  }

  /**
   * Returns how long the reports are valid, given that other sentinels may exist.
   * @throws Error if those could have replaced the master without the knowledge of the ones that responded.
   */
  #checkContact(results: readonly SentinelResult[]): number {
    const { master } = this.#source
    const reports = results.filter(isReport)
    const known = 1 + Math.max(...reports.map(({ others }) => others))
    const distinct = onePerSentinel(results)
    const configured = distinct.length
    const responded = distinct.filter(isReport).length
    const partial = `only ${configured} of ${known} sentinels are configured`
    const reset = `run SENTINEL RESET ${JSON.stringify(master)} on each sentinel`
    const risk = 'In a partition, a key can have two holders for as long as it lasts'
    this.#findings = known > configured ? [{ level: 'info', message: `${partial}; list all of them` }] : []
    if (requiredReports(configured) >= requiredReports(known)) return Number.POSITIVE_INFINITY
    const contact = judgeContact(reports)
    if (contact.kind === 'denied')
      this.#warn(
        `${partial}, and they refuse SENTINEL SENTINELS. ${risk}. ` +
          'List every sentinel, or allow +sentinel|sentinels +sentinel|replicas',
      )
    else if (responded >= requiredReports(known)) return Number.POSITIVE_INFINITY
    else if (contact.kind === 'confirmed') return contact.validMs
    else if (contact.kind === 'departed')
      this.#warn(
        `most of the ${known} known sentinels are not responding, some for over ${formatMs(DEPARTED_MS)}. ${risk}. ` +
          `If they were removed, ${reset}`,
      )
    else
      throw new Error(
        'could not confirm the master: fewer than half of the sentinels are in contact ' +
          `(${contact.heard} of ${known}), so the others may have replaced it. ` +
          `Check the network, or if they were removed, ${reset}`,
      )
    return Number.POSITIVE_INFINITY
  }

  #warn(message: string): void {
    this.#findings = [{ level: 'warning', message }]
    this.#warnings.warn('HOLDFAST_REDIS_SENTINEL_MINORITY', `${formatSentinelLocation(this.#source)}: ${message}.`)
  }

  #queryAll(clock: Clock): Promise<Discovery> {
    const { sentinels, master } = this.#source
    const askedAt = clock.now()
    return new Promise((resolve, reject) => {
      const results: SentinelResult[] = sentinels.map(() => 'waiting')
      let timer: Timer | undefined
      const settle = () => {
        timer?.cancel()
        for (const connection of this.#connections) connection?.unref()
        try {
          const address = selectMaster(sentinels, results, master)
          resolve({ address, askedAt, validMs: this.#checkContact(results) })
        } catch (error) {
          reject(error)
        }
      }
      sentinels.forEach((sentinel, i) => {
        void this.#queryOne(sentinel, i, clock).then((result) => {
          if (results[i] !== 'waiting') return
          results[i] = result
          if (isSettled(results)) settle()
        })
      })
      const giveUp = (ms: number) => {
        results.forEach((each, i) => {
          if (each !== 'waiting') return
          results[i] = silenceError(`no response within ${formatMs(ms)}`)
          this.#connections[i]?.end(results[i])
        })
        settle()
      }
      timer = clock.timer(
        RESPONSE_TIMEOUT_MS,
        () => {
          if (hasEnoughReports(results)) return giveUp(RESPONSE_TIMEOUT_MS)
          timer = clock.timer(
            FIRST_RESPONSE_TIMEOUT_MS - RESPONSE_TIMEOUT_MS,
            () => giveUp(FIRST_RESPONSE_TIMEOUT_MS),
            { afterIo: true },
          )
        },
        { afterIo: true },
      )
    })
  }

  async #queryOne(sentinel: Address, i: number, clock: Clock): Promise<SentinelResult> {
    try {
      const report = await this.#requestReport(sentinel, i, clock)
      if (report === null) return new UnknownMasterError(`unknown master ${JSON.stringify(this.#source.master)}`)
      return report
    } catch (error) {
      return new Error(describeSentinelFailure(error))
    }
  }

  /** Replaces a connection that has been idle and does not reply promptly. */
  async #requestReport(sentinel: Address, i: number, clock: Clock): Promise<MasterReport | null> {
    const { master } = this.#source
    const known = this.#connections[i]
    if (known?.ended === false) {
      const request = known.master(master, clock)
      if (!known.responsiveness.needsCheck(clock.now())) return request
      const report = await resultWithin(clock, known.responsiveness.replyDueMs, request)
      if (report !== undefined) return report
      if (!this.#pending || this.#connections[i] !== known) return request
      known.end(new Error('the connection was replaced'))
    }
    return this.#connect(sentinel, i, clock)
  }

  /** Keeps whichever of up to two connections replies first. Ending the first ends both. */
  async #connect(sentinel: Address, i: number, clock: Clock): Promise<MasterReport | null> {
    const opened: SentinelConnection[] = []
    const ask = async () => {
      const connection = new SentinelConnection(this.#source, sentinel, clock, () => this.#countConfigured())
      if (opened.push(connection) === 1) this.#connections[i] = connection
      return { connection, report: await connection.master(this.#source.master, clock) }
    }
    let timer: Timer | undefined
    const second = new Promise<Awaited<ReturnType<typeof ask>>>((resolve) => {
      const askAgain = () => this.#pending && this.#connections[i] === opened[0] && ask().then(resolve, () => {})
      timer = clock.timer(SECOND_CONNECTION_MS, askAgain, { afterIo: true })
    })
    try {
      const { connection, report } = await Promise.race([ask(), second])
      if (this.#connections[i] === opened[0]) this.#connections[i] = connection
      return report
    } finally {
      timer?.cancel()
      for (const each of opened) if (each !== this.#connections[i]) each.end(new Error('the connection was replaced'))
    }
  }

  /** An address counts as a sentinel of its own unless its connection has the same ID as another. */
  #countConfigured(): number {
    return new Set(this.#connections.map((connection, i) => connection?.id || i)).size
  }
}

export const formatSentinelLocation = ({ sentinels, master, database }: SentinelSource): string =>
  `redis sentinel at ${sentinels.map(formatAddress).join(',')}, ` +
  `master ${JSON.stringify(master)}${database ? `, database ${database}` : ''}`

export type SentinelResult = MasterReport | Error | 'waiting'

/** If one sentinel has responded at several addresses, keeps only its report with the highest epoch. */
function onePerSentinel(results: readonly SentinelResult[]): SentinelResult[] {
  const latestFirst = results.filter(isReport).sort((a, b) => b.epoch - a.epoch)
  return results.filter((each) => !isReport(each) || !each.id || each === latestFirst.find(({ id }) => id === each.id))
}

function hasEnoughReports(results: readonly SentinelResult[]): boolean {
  const distinct = onePerSentinel(results)
  return distinct.filter(isReport).length >= requiredReports(distinct.length)
}

/** Whether discovery can finish: all sentinels have responded, or a majority has and all reports agree. */
export function isSettled(results: readonly SentinelResult[]): boolean {
  if (!results.includes('waiting')) return true
  const distinct = onePerSentinel(results)
  const reports = distinct.filter(isReport)
  return reports.length > distinct.length / 2 && reports.every((each) => isSame(each, reports[0] as MasterReport))
}

const isReport = (each: SentinelResult): each is MasterReport => each !== 'waiting' && !(each instanceof Error)

const isSame = (one: MasterReport, other: MasterReport): boolean =>
  one.epoch === other.epoch && formatAddress(one.address) === formatAddress(other.address)

/**
 * Selects the address with the highest epoch, provided that at least half of the sentinels reported one. If addresses
 * share that epoch, which requires manual reconfiguration, the most frequently reported one wins.
 * @throws Error that lists the result from each sentinel.
 */
export function selectMaster(
  sentinels: readonly Address[],
  results: readonly SentinelResult[],
  master: string,
): Address {
  const reports = onePerSentinel(results).filter(isReport)
  const cause = results.find((each) => silenceOf(each))
  const details = () =>
    sentinels.map((each, i) => `${formatAddress(each)}: ${describeResult(results[i], reports)}`).join('; ')
  if (reports.length === 0 && results.every((each) => each instanceof UnknownMasterError))
    throw new Error(
      `unknown master ${JSON.stringify(master)}. Use the name from the "sentinel monitor" configuration line`,
    )
  if (reports.length === 0)
    throw new Error(`could not get the master address from any sentinel (${details()})`, { cause })
  if (!hasEnoughReports(results))
    throw new Error(
      `could not confirm the master: fewer than half of the sentinels reported it (${details()}). ` +
        'Check that the configured sentinels are running and reachable',
      { cause },
    )
  const epoch = Math.max(...reports.map((each) => each.epoch))
  const latest = reports.filter((each) => each.epoch === epoch)
  const votes = new Map<string, number>()
  for (const { address } of latest) votes.set(formatAddress(address), (votes.get(formatAddress(address)) ?? 0) + 1)
  const [first, second] = [...votes].sort(([, a], [, b]) => b - a)
  if (first && second && first[1] === second[1])
    throw new Error(`the sentinels report different masters (${details()}). Check their configuration`)
  return (latest.find(({ address }) => formatAddress(address) === first?.[0]) as MasterReport).address
}

const describeResult = (result: SentinelResult | undefined, counted: readonly MasterReport[]): string => {
  if (result === undefined || result === 'waiting') return 'no response'
  if (result instanceof Error) return result.message
  return counted.includes(result) ? `reports ${formatAddress(result.address)}` : 'another address of a listed sentinel'
}

/** The sentinel does not monitor a master with the configured name. */
export class UnknownMasterError extends Error {}
