/** A TCP proxy to a database, which can hold a COMMIT or its reply while a fault strikes. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/** The message is passed on when the promise resolves, if its receiver is still connected. */
export type OnCommit = (point: 'commit' | 'reply', client: Socket) => Promise<void>

export class DatabaseProxy {
  readonly #sockets = new Set<Socket>()
  readonly #listener = createServer((client) => this.#relay(client))
  readonly #target: URL
  readonly #onCommit: OnCommit | undefined
  #outages = 0
  #healed: Promise<unknown> = Promise.resolve()

  constructor(url: string, onCommit?: OnCommit) {
    this.#target = new URL(url)
    this.#onCommit = onCommit
  }

  /** Returns the URL that leads through the proxy. */
  async listen(): Promise<string> {
    await once(this.#listener.listen(0, '127.0.0.1'), 'listening')
    const url = new URL(this.#target)
    url.port = String((this.#listener.address() as AddressInfo).port)
    return url.href
  }

  /** Closes all connections, and new ones for `ms`. What the proxy holds is lost. */
  async disconnect(ms: number): Promise<void> {
    this.#outages++
    for (const socket of this.#sockets) socket.destroy()
    await sleep(ms)
    this.#outages--
  }

  /** Holds back all traffic for `ms`, and then delivers it, as TCP does after a partition. */
  async partition(ms: number): Promise<void> {
    this.#healed = Promise.all([this.#healed, sleep(ms)])
    await this.#healed
  }

  close(): void {
    this.#listener.close()
    for (const socket of this.#sockets) socket.destroy()
  }

  #relay(client: Socket): void {
    if (this.#outages > 0) return void client.destroy()
    const server = connect(Number(this.#target.port), this.#target.hostname)
    let isCommitting = false
    this.#forward(client, server, async (chunk) => {
      if (!/\bcommit\b/i.test(chunk.toString('latin1'))) return
      await this.#onCommit?.('commit', client)
      isCommitting = true
    })
    this.#forward(server, client, async () => {
      if (!isCommitting) return
      isCommitting = false
      await this.#onCommit?.('reply', client)
    })
  }

  /** Keeps the order of the messages, so a COMMIT that is on its way still arrives after its sender has died. */
  #forward(from: Socket, to: Socket, inspect: (chunk: Buffer) => Promise<void>): void {
    let queue: Promise<unknown> = Promise.resolve()
    const enqueue = (deliver: () => unknown, first?: () => Promise<void>) => {
      queue = queue
        .then(first)
        .then(() => this.#healed)
        .then(deliver)
    }
    this.#sockets.add(from.setNoDelay())
    from.on('error', () => {})
    from.on('data', (chunk: Buffer) =>
      enqueue(
        () => to.write(chunk),
        () => inspect(chunk),
      ),
    )
    from.on('close', () => {
      this.#sockets.delete(from)
      enqueue(() => to.end())
    })
  }
}
