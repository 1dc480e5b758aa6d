/**
 * Runs all the cells of one build, whose directory is the argument. Each run has its own host name, by which the worker
 * finds its lookups and sockets. A run counts as exited once it has shut down and has no referenced socket.
 */
import { randomUUID } from 'node:crypto'
import dns from 'node:dns'
import { createRequire } from 'node:module'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cell } from './cells.js'
import { LOOKUP_THREADS, Network } from './network.js'
import { emptyOutcome, type Outcome } from './outcome.js'
import { runProgram } from './programs.js'
import type { Stage } from './stage.js'

const EXIT_LIMIT_MS = 12_000
const TICK_MS = 100
const DOMAIN = '.grid.invalid'

type InnerSocket = Socket & { readonly _host?: string; readonly _handle?: { hasRef(): boolean } | null }

const load = createRequire(join(process.argv[2] as string, 'package.json'))
for (const name of ['connect', 'cron', 'postgres', 'mysql']) load(`holdfast/${name}`)
const runs = new Map<string | undefined, { network: Network; outcome: Outcome; sockets: InnerSocket[] }>()

// The lookup limiter calls this to learn whether a lookup needs a thread. It must not be misled by the application's
// own lookups, so the worker always reports enough of them to occupy every thread.
process.getActiveResourcesInfo = () => {
  const count = [...runs.values()].reduce((sum, { network }) => sum + network.lookupsInLibuv, LOOKUP_THREADS)
  return Array(count).fill('GetAddrInfoReqWrap')
}

const { lookup } = dns
Object.assign(dns, {
  lookup(name: string, ...rest: unknown[]): void {
    const resolve = (host: string): void => Reflect.apply(lookup, dns, [host, ...rest])
    if (!name.endsWith(DOMAIN)) return resolve(name)
    // The port of a finished run may belong to another by now, so its lookups get no answer.
    runs.get(name)?.network.lookUp(() => runs.has(name) && resolve('127.0.0.1'))
  },
})

const { connect } = Socket.prototype
Socket.prototype.connect = function (this: InnerSocket, ...args: unknown[]): Socket {
  Reflect.apply(connect, this, args)
  runs.get(this._host)?.sockets.push(this)
  return this
}

let tickedAt = performance.now()
let lagMs = 0
setInterval(() => {
  lagMs += (performance.now() - tickedAt - TICK_MS - lagMs) / 5
  tickedAt = performance.now()
  for (const { outcome } of runs.values()) outcome.stallMs = Math.max(outcome.stallMs, Math.round(lagMs))
}, TICK_MS)

/** Returns how long the program took to exit. */
async function shutDown(stage: Stage, sockets: readonly InnerSocket[]): Promise<number> {
  const startedAt = performance.now()
  let isClosed = false
  const close = async () => {
    for (const step of stage.shutdown) await step()?.catch(stage.count('closeFailed'))
    isClosed = true
  }
  const isAlive = () => !isClosed || sockets.some((each) => each._handle?.hasRef())
  stage.isStopping = true
  void close()
  do await sleep(TICK_MS)
  while (isAlive() && performance.now() < startedAt + EXIT_LIMIT_MS)
  return Math.round(performance.now() - startedAt)
}

async function play(cell: Cell, directUrl: string): Promise<Outcome> {
  const url = new URL(directUrl)
  const network = new Network(cell, Number(url.port))
  await network.open()
  url.host = `${randomUUID()}${DOMAIN}:${network.port}`
  const outcome = emptyOutcome()
  const sockets: InnerSocket[] = []
  const count: Stage['count'] = (figure) => (error) => {
    outcome[figure] = figure === 'crashed' ? 1 : outcome[figure] + 1
    outcome.errors[figure] = String(error).replaceAll(url.host, 'server').slice(0, 160)
  }
  const stage: Stage = { cell, url, directUrl, network, load, count, shutdown: [], isStopping: false }
  runs.set(url.hostname, { network, outcome, sockets })
  await runProgram(stage).catch(count('crashed'))
  if (network.lookups === 0 && !outcome.crashed) count('crashed')("the server's name was never looked up")
  const exitMs = await shutDown(stage, sockets)
  runs.delete(url.hostname)
  network.close()
  return { ...outcome, exitMs, peak: network.peak, logins: sockets.length }
}

// holdfast leaves its caller's async context, so such an error can be traced only to the build, and not to a cell.
process.on('uncaughtException', (error) => process.send?.(['uncaught', String(error?.stack ?? error)]))
process.on('disconnect', () => process.exit())
process.on('message', async ([id, cell, url]: [string, Cell?, string?]) => {
  process.send?.([id, cell ? await play(cell, url as string) : lagMs])
})
