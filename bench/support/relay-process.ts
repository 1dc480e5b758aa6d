/** A child process that relays TCP connections to a loopback port and delays the requests: `relay-process.js PORT`. */
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

/** The longest sleep between two polls of the sockets. Data that arrives meanwhile is late by up to this much. */
const SLICE_MS = 0.25

const queue: { readonly dueAt: number; readonly to: Socket; readonly chunk: Buffer }[] = []
const neverNotified = new Int32Array(new SharedArrayBuffer(4))
let delayMs = 0

/** Node.js timers count whole milliseconds, and spinning would take a core from the client or the server. */
function forward(): void {
  const remainingMs = (queue[0]?.dueAt ?? 0) - performance.now()
  if (remainingMs > 0) Atomics.wait(neverNotified, 0, 0, Math.min(remainingMs, SLICE_MS))
  const now = performance.now()
  const early = queue.findIndex(({ dueAt }) => dueAt > now)
  for (const { to, chunk } of queue.splice(0, early < 0 ? queue.length : early)) to.write(chunk)
  if (queue.length > 0) setImmediate(forward)
}

const listener = createServer({ noDelay: true }, (client) => {
  const server = connect({ host: '127.0.0.1', port: Number(process.argv[2]), noDelay: true })
  client.on('data', (chunk: Buffer) => {
    if (queue.push({ dueAt: performance.now() + delayMs, to: server, chunk }) === 1) setImmediate(forward)
  })
  server.pipe(client)
  // A failure is followed by 'close'.
  client.on('error', () => {}).on('close', () => server.destroy())
  server.on('error', () => {}).on('close', () => client.destroy())
})
listener.listen(0, '127.0.0.1', () => process.send?.((listener.address() as AddressInfo).port))

// Each message sets the delay, and is answered with the CPU time so far.
process.on('message', (ms: number) => {
  delayMs = ms
  const { user, system } = process.cpuUsage()
  process.send?.(user + system)
})
process.on('disconnect', () => process.exit())
