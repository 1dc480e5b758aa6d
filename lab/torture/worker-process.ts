/** The coordinator's handle on one worker process and its fault proxy. */
import type { ChildProcess } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { systemEnvironment } from '../../src/runtime/environment.js'
import type { Destination, Link } from '../../src/verification/faults/tcp-link.js'
import { routingProxy, type TcpProxy } from '../../src/verification/faults/tcp-proxy.js'
import type { Workload } from './names.js'
import { spawnOwned, stopChild } from './servers/process.js'
import {
  type Instruction,
  ROUTES_FD,
  type Route,
  type Side,
  type WorkerConfig,
  type WorkerEvent,
} from './worker/protocol.js'

export interface WorkerOptions {
  readonly index: number
  readonly program: URL
  readonly args: readonly string[]
  readonly config: WorkerConfig
  readonly latencyMs: number
  route(destination: Destination): Destination
  onEvent(worker: WorkerProcess, event: WorkerEvent): void
  /** Called after the last event. */
  onExit(worker: WorkerProcess, status: number | string | null): void
}

/** Pairs each proxied connection with the worker's report of its destination. Either can arrive first. */
class Routes {
  readonly #pending = new Map<number, { link?: Pick<Link, 'route'>; destination?: Destination }>()

  add(clientPort: number, half: { link: Pick<Link, 'route'> } | { destination: Destination }): void {
    const pair = { ...this.#pending.get(clientPort), ...half }
    this.#pending.set(clientPort, pair)
    if (!pair.link || !pair.destination) return
    this.#pending.delete(clientPort)
    pair.link.route(pair.destination)
  }
}

export class WorkerProcess {
  readonly index: number
  readonly proxy: TcpProxy
  /** The workload that the process last reported, or `undefined` while it starts. */
  workload: Workload | null | undefined
  side: Side | undefined
  /** The time just before the process was killed on purpose. */
  killedAt: number | undefined
  hasExited = false
  readonly #child: ChildProcess

  static async start(options: WorkerOptions): Promise<WorkerProcess> {
    const routes = new Routes()
    const { clock } = systemEnvironment()
    const proxy = await routingProxy(clock, (link, port) => routes.add(port, { link }), options.latencyMs)
    return new WorkerProcess(options, proxy, routes)
  }

  private constructor(options: WorkerOptions, proxy: TcpProxy, routes: Routes) {
    this.index = options.index
    this.proxy = proxy
    // Output is discarded because drivers may log passwords. A detached process does not receive Ctrl-C.
    this.#child = spawnOwned([process.execPath, [fileURLToPath(options.program), ...options.args]], {
      stdio: ['pipe', 'ignore', 'ignore', 'ipc', 'pipe'],
      serialization: 'advanced',
      detached: true,
    })
    // Writing to a dead worker fails. Its exit is reported instead.
    this.#child.on('error', () => {}).stdin?.on('error', () => {})
    createInterface(this.#child.stdio[ROUTES_FD] as Readable)
      .on('error', () => {})
      .on('line', (line) => {
        const { clientPort, destination }: Route = JSON.parse(line)
        routes.add(clientPort, { destination: options.route(destination) })
      })
    this.#child.on('message', (event: WorkerEvent) => {
      if (event.type === 'running') [this.workload, this.side] = [event.workload, event.side]
      else options.onEvent(this, event)
    })
    this.#child.once('close', (code, signal) => {
      this.hasExited = true
      options.onExit(this, signal ?? code)
    })
    this.send({ type: 'start', config: options.config, proxyPort: proxy.port })
  }

  send(instruction: Instruction): void {
    this.#child.send(instruction)
  }

  pause(): void {
    this.#child.kill('SIGSTOP')
  }

  resume(): void {
    this.#child.kill('SIGCONT')
  }

  unblock(): void {
    this.#child.stdin?.write('.')
  }

  kill(at: number): Promise<void> {
    this.killedAt ??= at
    return stopChild(this.#child, 'SIGKILL')
  }
}
