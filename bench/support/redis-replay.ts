/** Records the commands that a client sends to Redis, and sends them again faster than any client could build them. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'

export type Command = readonly string[]

/** Starts a relay. `take()` returns the commands that have passed since its last call; the client must be idle. */
export async function startRecorder(serverPort: number): Promise<{ port: number; take(): Command[]; close(): void }> {
  const streams: Buffer[][] = []
  const listener = createServer({ noDelay: true }, (client) => {
    const chunks: Buffer[] = []
    streams.push(chunks)
    const server = connect({ port: serverPort, host: '127.0.0.1', noDelay: true })
    client.on('data', (chunk) => chunks.push(chunk)).on('error', () => server.destroy())
    server.on('error', () => client.destroy())
    client.pipe(server).pipe(client)
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  return {
    port: (listener.address() as AddressInfo).port,
    take: () => streams.flatMap((chunks) => decode(Buffer.concat(chunks.splice(0)).toString('latin1'))),
    close: () => void listener.close(),
  }
}

/** No argument of the recorded clients contains CRLF. */
function decode(text: string): Command[] {
  const lines = text.split('\r\n')
  const commands: Command[] = []
  for (let at = 0; at < lines.length - 1;) {
    const length = Number(lines[at]?.slice(1))
    commands.push(Array.from({ length }, (_, index) => lines[at + 2 + 2 * index] as string))
    at += 1 + 2 * length
  }
  return commands
}

export const encode = (command: Command): Buffer =>
  Buffer.from(`*${command.length}\r\n${command.map((each) => `$${each.length}\r\n${each}\r\n`).join('')}`, 'latin1')

/** Moves the send times and proposed tokens, which are in microseconds, so that the server does not find them late. */
export const shiftTimes = (command: Command, ms: number): Command =>
  command.map((each) => each.replace(/(?<![\w-])\d{16}(?![\w-])/g, (time) => `${Number(time) + ms * 1000}`))

/** Sends all commands without waiting for replies. */
export async function replayPipelined(port: number, commands: readonly Buffer[]): Promise<void> {
  const socket = connect(port, '127.0.0.1')
  socket.write(Buffer.concat([...commands, encode(['QUIT'])]))
  const replies = Buffer.concat(await socket.toArray()).toString('latin1')
  assert.ok(!/^(?:-|\$-1|:0|[hlne]\b)/m.test(replies), 'the server refused a replayed request')
}

/** Sends each command after the reply to the one before. */
export async function replayInTurn(port: number, commands: readonly Buffer[]): Promise<void> {
  const socket = connect({ port, host: '127.0.0.1', noDelay: true })
  let sent = 0
  const sendNext = () => (sent < commands.length ? socket.write(commands[sent++] as Buffer) : socket.end())
  await once(socket.on('connect', sendNext).on('data', sendNext), 'close')
}
