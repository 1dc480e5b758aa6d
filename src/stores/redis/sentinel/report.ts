/** Asks one sentinel for the master, and for its peers if some of them are not configured. */

import type { Clock } from '../../../runtime/environment.js'
import type { Address } from '../../../util/address.js'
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
  readonly #closed: Promise<never>
  readonly #rejectClosed: (error: unknown) => void
  readonly responsiveness: Responsiveness
  readonly #configured: number
  /** Cleared while the sentinel knows no more sentinels than are configured. */
  #wantsPeers = true
  ended = false

  constructor(source: SentinelSource, to: Address, clock: Clock) {
    this.#configured = source.sentinels.length
    this.responsiveness = new Responsiveness(clock.now())
    let rejectClosed: (error: unknown) => void = () => {}
    this.#closed = new Promise((_, reject) => {
      rejectClosed = reject
    })
    this.#closed.catch(() => {})
    this.#rejectClosed = rejectClosed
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
    await Promise.race([this.#ready, this.#closed])
    this.#driver.keepProcessAlive(true)
    const sentAt = clock.now()
    const replies = ['GET-MASTER-ADDR-BY-NAME', 'MASTER'].map((command) => this.#send(['SENTINEL', command, name]))
    // For an unknown master name, the first command returns null and the second fails.
    replies[1]?.catch(() => {})
    const lists = this.#wantsPeers ? this.#listPeers(name) : null
    const address = await Promise.race([replies[0], this.#closed])
    this.responsiveness.recordReply(sentAt, clock.now())
    if (address === null) return null
    const report = parseMasterReport(address, await Promise.race([replies[1], this.#closed])) as MasterReport
    this.#wantsPeers = report.others >= this.#configured
    if (!this.#wantsPeers) return report
    const [sentinels, replicas] = await Promise.race([lists ?? this.#listPeers(name), this.#closed])
    if (sentinels instanceof Error) throw sentinels
    return { ...report, sentinels: parsePeers(sentinels), replicas: parsePeers(replicas) }
  }

  /** Never rejects. A list is `null` if the sentinel refuses it, and an error if the connection fails. */
  #listPeers(name: string): Promise<unknown[]> {
    const list = (command: string) =>
      this.#send(['SENTINEL', command, name]).catch((error) =>
        serverErrorCode(error) === null ? redactError(error) : null,
      )
    return Promise.all([list('SENTINELS'), list('REPLICAS')])
  }

  #send(args: readonly string[]): Promise<unknown> {
    return new Promise((onReply, onError) => this.#driver.send(args, { onReply, onError }))
  }

  end(error: unknown): void {
    if (this.ended) return
    this.ended = true
    this.#rejectClosed(error)
    this.#driver?.destroy()
  }
}

/** One sentinel's view of the master. */
export interface MasterReport extends Peers {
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
