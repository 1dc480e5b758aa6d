import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { connect } from './connect.js'
import { ascending, quantile } from './quantile.js'

const PING_FOR_MS = 400

/** Gives a Redis server on loopback the round trip of a network. It runs in a process of its own. */
export class Relay {
  readonly port: number
  readonly #process: ChildProcess
  #delayMs = 0

  private constructor(child: ChildProcess, port: number) {
    this.#process = child
    this.port = port
  }

  /** Adjusts the delay until PING takes about `roundTripMs` in all, and prints the result. */
  static async start(serverPort: number, roundTripMs: number): Promise<Relay> {
    const child = fork(fileURLToPath(new URL('relay-process.js', import.meta.url)), [`${serverPort}`])
    const [port] = await once(child, 'message')
    const relay = new Relay(child, port)
    let times = await relay.#ping()
    for (let step = 0; step < 3; step++) {
      relay.#delayMs = Math.max(relay.#delayMs + roundTripMs - quantile(times, 0.5), 0)
      await relay.cpuUs()
      times = await relay.#ping()
    }
    const [p50, p90] = [0.5, 0.9].map((share) => quantile(times, share).toFixed(2))
    console.log(`\nRound trip of PING through the relay: p50 ${p50} ms, p90 ${p90} ms`)
    return relay
  }

  /** Returns the CPU time of the relay so far. The request also carries the delay. */
  async cpuUs(): Promise<number> {
    this.#process.send(this.#delayMs)
    return (await once(this.#process, 'message'))[0]
  }

  end(): void {
    this.#process.kill()
  }

  async #ping(): Promise<number[]> {
    const redis = await connect(this.port)
    const times: number[] = []
    for (const until = performance.now() + PING_FOR_MS; performance.now() < until;) {
      const sentAt = performance.now()
      await redis.ping()
      times.push(performance.now() - sentAt)
    }
    redis.disconnect()
    return ascending(times)
  }
}

/** Starts a relay for each server, or none if `roundTripMs` is not given. */
export async function startRelays(servers: readonly { port: number }[], roundTripMs?: number): Promise<Relay[]> {
  const relays: Relay[] = []
  if (roundTripMs) for (const { port } of servers) relays.push(await Relay.start(port, roundTripMs))
  return relays
}

/** Returns the ports to which the clients connect. */
export const portsOf = (servers: readonly { port: number }[], relays: readonly Relay[]): [number, ...number[]] =>
  (relays.length > 0 ? relays : servers).map(({ port }) => port) as [number]
