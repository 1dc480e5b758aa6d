/**
 * The master that Redis Sentinel names, as if it were one server: connections to it that are never mended, and that end as soon as
 * the sentinels name another one. Neither library's own client for Sentinel will do: both send again what may have run already.
 * https://redis.io/docs/latest/develop/reference/sentinel-clients/
 */

import type { Clock } from '../../runtime/environment.js'
import { type Address, formatAddress } from '../../util/address.js'
import type { Asker, Opened, RedisClient, Wire, WireEvents } from './client.js'
import { messageOf, withoutSecrets } from './replies.js'
import type { SentinelSource } from './sentinel-clients.js'
import { Sentinels, sentinelsPlace } from './sentinels.js'

/** What the sentinels have said counts for so long. Questions that come later wait until they have said it again. */
const SURE_FOR_MS = 1_000
/** A server that took so long for an answer may have been replaced meanwhile: the answer counts once the sentinels name it still. */
const SLOW_MS = 200
/** Once may be a hitch; then nobody knows whether this is the master still. */
const TRIES = 2

const FAILOVER =
  'a failover may lose what was granted a moment before it, and two may hold until the first one’s next heartbeat: ' +
  'use the fence where that matters (waitReplicas makes it rarer)'

export function sentinelClient(source: SentinelSource): RedisClient {
  const group = new Group(source)
  const place = sentinelsPlace(source)
  return {
    place,
    database: source.database,
    readSelectedDatabase: source.readSelectedDatabase,
    connect: (events, clock) => group.connect(events, clock),
    findings: () => [
      { level: 'warning', message: `${place}: ${FAILOVER}` },
      ...group.sentinels.findings().map((each) => ({ ...each, message: `${place}: ${each.message}` })),
    ],
  }
}

/** What the connections of one client have in common: the sentinels, and what they said last. */
class Group {
  readonly source: SentinelSource
  readonly sentinels: Sentinels
  readonly #wires = new Set<MasterWire>()
  #sureUntil = Number.NEGATIVE_INFINITY
  #checking: Promise<void> | null = null

  constructor(source: SentinelSource) {
    this.source = source
    this.sentinels = new Sentinels(source)
  }

  connect(events: WireEvents, clock: Clock): Opened {
    const wire = new MasterWire(this, events, clock)
    this.#wires.add(wire)
    return { wire, ready: wire.open() }
  }

  async master(clock: Clock): Promise<Address> {
    const askedAt = clock.now()
    const address = await this.sentinels.ask(clock)
    this.#sureUntil = Math.max(this.#sureUntil, askedAt + SURE_FOR_MS)
    return address
  }

  isSure(clock: Clock): boolean {
    return clock.now() < this.#sureUntil
  }

  beUnsure(): void {
    this.#sureUntil = Number.NEGATIVE_INFINITY
  }

  /** Ends what leads elsewhere; all of it where the sentinels cannot tell. */
  check(clock: Clock): Promise<void> {
    this.#checking ??= this.#check(clock).finally(() => {
      this.#checking = null
    })
    return this.#checking
  }

  async #check(clock: Clock): Promise<void> {
    for (let tries = 1; ; tries++) {
      try {
        const address = await this.master(clock)
        for (const wire of [...this.#wires]) wire.confirm(address)
        return
      } catch (error) {
        if (tries < TRIES) continue
        for (const wire of [...this.#wires]) wire.doubt(error)
        return
      }
    }
  }

  gone(wire: MasterWire): void {
    if (this.#wires.delete(wire) && this.#wires.size === 0) this.sentinels.close()
  }
}

class MasterWire implements Wire {
  readonly #group: Group
  readonly #events: WireEvents
  readonly #clock: Clock
  #address: Address | null = null
  #wire: Wire | null = null
  #destroyed = false
  /** Questions that wait for the sentinels, in their order. */
  readonly #waiting: { readonly args: readonly string[]; readonly asker: Asker }[] = []

  constructor(group: Group, events: WireEvents, clock: Clock) {
    this.#group = group
    this.#events = events
    this.#clock = clock
  }

  async open(): Promise<void> {
    const address = await this.#group.master(this.#clock)
    if (this.#destroyed) throw new Error('the connection was closed')
    this.#address = address
    const { source } = this.#group
    const { wire, ready } = source.open(source.mapped(address), 'server', {
      ended: (error) => this.#events.ended(this.#told(error)),
      message: this.#events.message,
    })
    this.#wire = wire
    await ready.catch((error) => {
      throw this.#told(error)
    })
  }

  send(args: readonly string[], asker: Asker): void {
    if (this.#waiting.length === 0 && this.#group.isSure(this.#clock)) return this.#send(args, asker)
    this.#waiting.push({ args, asker })
    if (this.#waiting.length === 1) void this.#group.check(this.#clock).then(() => this.#flush())
  }

  #send(args: readonly string[], asker: Asker): void {
    const sentAt = this.#clock.now()
    this.#wire?.send(args, {
      answered: (reply) => {
        if (this.#clock.now() - sentAt > SLOW_MS) this.#group.beUnsure()
        if (this.#group.isSure(this.#clock)) return asker.answered(reply)
        // Where they name another one, the connection ends, and everything that was asked on it has failed by then.
        void this.#group.check(this.#clock).then(() => {
          if (!this.#destroyed) asker.answered(reply)
        })
      },
      failed: (error) => asker.failed(error),
    })
  }

  #flush(): void {
    if (this.#destroyed) return
    for (const { args, asker } of this.#waiting.splice(0)) {
      try {
        this.#send(args, asker)
      } catch (error) {
        asker.failed(error)
      }
    }
  }

  confirm(address: Address): void {
    if (!this.#address || formatAddress(address) === formatAddress(this.#address)) return
    this.#events.ended(
      new Error(
        `its sentinels name ${formatAddress(address)} as the master by now, in place of ${formatAddress(this.#address)}`,
      ),
    )
  }

  doubt(error: unknown): void {
    if (this.#address) this.#events.ended(error)
  }

  subscribe(channel: string): Promise<unknown> {
    return this.#opened.subscribe(channel)
  }

  unsubscribe(channel: string): Promise<unknown> {
    return this.#opened.unsubscribe(channel)
  }

  shorten(): void {
    this.#wire?.shorten?.()
  }

  hold(keepsRunning: boolean): void {
    this.#wire?.hold(keepsRunning)
  }

  destroy(): void {
    this.#destroyed = true
    this.#wire?.destroy()
    this.#group.gone(this)
  }

  get #opened(): Wire {
    if (!this.#wire) throw new Error('the connection is not open')
    return this.#wire
  }

  /** Which server it was: the place names only the sentinels. Behind what was said, by whose beginning its code is known. */
  #told(error: unknown): Error {
    const bare = withoutSecrets(error)
    const address = this.#address ? formatAddress(this.#group.source.mapped(this.#address)) : 'an unknown address'
    return Object.assign(new Error(`${messageOf(error)}, at the master ${address}`), { name: bare.name })
  }
}
