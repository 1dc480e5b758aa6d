/** Counts round trips on the wire, so that the result does not depend on the machine. */
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { relay } from './relay.js'

/** How long the client must have sent nothing before it gets its replies. */
const QUIET_MS = 15
/** Some requests have no reply. */
const NO_REPLY_MS = 1_000

export interface Cost {
  readonly trips: number
  /** In both directions, until the connections are quiet again. */
  readonly bytes: number
}

/**
 * Holds replies back until every connection that has sent a request has an answer, and then delivers them together.
 * Each delivery is one round trip, so a slow server cannot make concurrent requests look sequential.
 */
export async function countingRelay(port: number) {
  const held: [client: Socket, reply: Buffer][] = []
  const unanswered = new Set<Socket>()
  let [trips, bytes] = [0, 0]
  let timer: NodeJS.Timeout | undefined
  const deliver = () => {
    if (held.length > 0) trips++
    for (const [client, reply] of held.splice(0)) client.write(reply)
    unanswered.clear()
    timer = undefined
  }
  const onData = (chunk: Buffer) => {
    bytes += chunk.length
    clearTimeout(timer)
    // The immediate lets data that has arrived during a stall be read first.
    const own = setTimeout(
      () => setImmediate(() => timer === own && deliver()),
      unanswered.size ? NO_REPLY_MS : QUIET_MS,
    )
    timer = own
  }
  const proxy = await relay(
    port,
    (chunk, client, upstream) => {
      unanswered.delete(upstream)
      held.push([client, chunk])
      onData(chunk)
    },
    (chunk, upstream) => {
      unanswered.add(upstream)
      upstream.write(chunk)
      onData(chunk)
    },
  )
  const untilQuiet = async () => {
    do await sleep(QUIET_MS)
    while (timer)
  }
  return {
    port: proxy.port,
    [Symbol.dispose]: proxy.close,
    /** Counts the round trips until `call` ends, or until it calls `onAnswer`. */
    async measure(call: (onAnswer: () => void) => Promise<unknown>): Promise<Cost> {
      await untilQuiet()
      const before = { trips, bytes }
      let answeredAt: number | undefined
      await call(() => {
        answeredAt = trips
      })
      answeredAt ??= trips
      await untilQuiet()
      return { trips: answeredAt - before.trips, bytes: bytes - before.bytes }
    },
  }
}

export type CountingRelay = Awaited<ReturnType<typeof countingRelay>>

/** Returns the least of three measurements, because a background request can add to one. */
export async function leastCost(measure: () => Promise<Cost>): Promise<Cost> {
  const costs = [await measure(), await measure(), await measure()]
  return { trips: Math.min(...costs.map(({ trips }) => trips)), bytes: Math.min(...costs.map(({ bytes }) => bytes)) }
}
