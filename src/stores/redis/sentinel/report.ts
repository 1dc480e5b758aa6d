/** Asks one sentinel for the master, and for its peers if some of them are not configured. */

import type { Clock } from '../../../runtime/environment.js'
import type { Address } from '../../../util/address.js'
import { LazyAbortController, unlessAborted } from '../../../util/cancellation.js'
import { formatMs } from '../../../util/message-style.js'
import { silenceError } from '../../../util/timeout-error.js'
import { Responsiveness } from '../../shared/responsiveness.js'
import type { DriverConnection } from '../drivers/driver.js'
import { redactError, replyToList, replyToText, serverErrorCode } from '../errors.js'
import { type Peers, parseFields, parsePeers } from './contact.js'
import type { SentinelSource } from './drivers.js'

/** Limits a request that is still pending after the other sentinels have decided the result. */
const REQUEST_TIMEOUT_MS = 5_000

/** A reusable connection to one sentinel. */
export class SentinelConnection {
  readonly #driver: DriverConnection
  readonly #ready: Promise<unknown>
  readonly #closed = new LazyAbortController()
  readonly responsiveness: Responsiveness
  readonly #countConfigured: () => number
  /** Cleared while the sentinel knows no more sentinels than are configured. */
  #wantsPeers = true
  /** The sentinel's ID, which is requested once. It is `null` if the sentinel has refused. */
  id: string | null | undefined
  ended = false

  constructor(source: SentinelSource, to: Address, clock: Clock, countConfigured: () => number) {
    this.#countConfigured = countConfigured
    this.responsiveness = new Responsiveness(clock.now())
    const { driver, ready } = source.open(to, 'sentinel', { ended: (error) => this.end(error), message: () => {} })
    this.#driver = driver
    this.#ready = ready
    ready.catch((error) => this.end(error))
  }

  master(name: string, clock: Clock): Promise<MasterReport | null> {
    const timer = clock.timer(
      REQUEST_TIMEOUT_MS,
      () => this.end(silenceError(`no response within ${formatMs(REQUEST_TIMEOUT_MS)}`)),
      { afterIo: true },
    )
    return this.#queryMaster(name, clock).finally(() => {
      timer.cancel()
      this.unref()
    })
  }

  /** Lets the process exit while this connection is open. */
  unref(): void {
    if (!this.ended) this.#driver.keepProcessAlive(false)
  }

  async #queryMaster(name: string, clock: Clock): Promise<MasterReport | null> {
    await this.#unlessClosed(this.#ready)
    this.#driver.keepProcessAlive(true)
    const sentAt = clock.now()
    const addressReply = this.#send(['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', name])
    const masterReply = this.#send(['SENTINEL', 'MASTER', name])
    // For an unknown master name, the first command returns null and the second fails.
    masterReply.catch(() => {})
    const idReply = this.id === undefined ? this.#sendOptional('MYID') : null
    const lists = this.#wantsPeers ? this.#listPeers(name) : null
    const address = await this.#unlessClosed(addressReply)
    this.responsiveness.recordReply(sentAt, clock.now())
    if (address === null) return null
    const master = parseMasterReport(address, await this.#unlessClosed(masterReply)) as MasterReport
    if (idReply) {
      const id = await this.#unlessClosed(idReply)
      if (id instanceof Error) throw id
      this.id = id === null ? null : replyToText(id)
    }
    const report = { ...master, id: this.id }
    this.#wantsPeers = report.others >= this.#countConfigured()
    if (!this.#wantsPeers) return report
    const [sentinels, replicas] = await this.#unlessClosed(lists ?? this.#listPeers(name))
    if (sentinels instanceof Error) throw sentinels
    return { ...report, sentinels: parsePeers(sentinels), replicas: parsePeers(replicas) }
  }

  /** A race with a promise of the connection's end would keep every reply in memory until that end. */
  #unlessClosed<T>(work: Promise<T>): Promise<T> {
    return unlessAborted(work, this.#closed, ({ reason }) => reason)
  }

  #listPeers(name: string): Promise<unknown[]> {
    return Promise.all([this.#sendOptional('SENTINELS', name), this.#sendOptional('REPLICAS', name)])
  }

  /** Never rejects. The result is `null` if the sentinel refuses the command, and an error if the connection fails. */
  #sendOptional(...args: string[]): Promise<unknown> {
    return this.#send(['SENTINEL', ...args]).catch((error) =>
      serverErrorCode(error) === null ? redactError(error) : null,
    )
  }

  #send(args: readonly string[]): Promise<unknown> {
    return new Promise((onReply, onError) => this.#driver.send(args, { onReply, onError }))
  }

  end(error: unknown): void {
    if (this.ended) return
    this.ended = true
    this.#closed.abort(error)
    this.#driver?.destroy()
  }
}

/** One sentinel's view of the master. */
export interface MasterReport extends Peers {
  /** The ID of the sentinel, if it gave one. */
  readonly id?: string | null | undefined
  readonly address: Address
  /** The configuration version. Every failover gets a new, higher one. */
  readonly epoch: number
  /** The number of other sentinels that this sentinel knows. */
  readonly others: number
}

/** Parses the replies to SENTINEL GET-MASTER-ADDR-BY-NAME and MASTER. Returns `null` for an unknown master. */
export function parseMasterReport(addressReply: unknown, masterReply: unknown): MasterReport | null {
  if (addressReply === null) return null
  const [host, port] = replyToList(addressReply).map(replyToText)
  const fields = parseFields(masterReply)
  const address = { host: host ?? '', port: Number(port) }
  const epoch = Number(fields.get('config-epoch'))
  const others = Number(fields.get('num-other-sentinels') ?? 0)
  // The sentinel that leads a failover reports the new address before it updates its epoch.
  const isAhead = fields.get('ip') !== address.host || Number(fields.get('port')) !== address.port
  const quorum = Number(fields.get('quorum'))
  return { address, epoch: isAhead ? epoch + 1 : epoch, others, quorum, sentinels: null, replicas: null }
}
