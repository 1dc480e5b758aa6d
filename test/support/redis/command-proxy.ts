/** A proxy that lets a test replace or delay each command on its way to a real Redis server. */
import { type Relay, relay } from '../network/relay.js'

/** Reads a command, which is an array of bulk strings. Returns `null` if it is incomplete. */
function parseCommand(bytes: Buffer): { args: string[]; end: number } | null {
  let end = 0
  const readLength = () => {
    const [start, lineEnd] = [end + 1, bytes.indexOf('\r\n', end)]
    end = lineEnd < 0 ? Infinity : lineEnd + 2
    return Number(bytes.toString('utf8', start, lineEnd))
  }
  const args = Array.from({ length: readLength() }, () => {
    const length = readLength()
    end += length + 2
    return bytes.toString('utf8', end - length - 2, end - 2)
  })
  return end <= bytes.length ? { args, end } : null
}

const encodeCommand = (args: readonly string[]): string =>
  `*${args.length}\r\n${args.map((arg) => `$${Buffer.byteLength(arg)}\r\n${arg}\r\n`).join('')}`

/** Calls `rewrite` as soon as a command arrives. While its result is pending, the connection's later commands wait. */
export function commandProxy(
  port: number,
  rewrite: (command: string[]) => string[] | Promise<string[]>,
): Promise<Relay> {
  const incomplete = new WeakMap<object, Buffer>()
  const forwarded = new WeakMap<object, Promise<unknown>>()
  return relay(
    port,
    (chunk, client) => client.write(chunk),
    (chunk, upstream) => {
      let bytes = Buffer.concat([incomplete.get(upstream) ?? Buffer.alloc(0), chunk])
      for (let parsed = parseCommand(bytes); parsed; parsed = parseCommand(bytes)) {
        bytes = bytes.subarray(parsed.end)
        const ready = Promise.all([rewrite(parsed.args), forwarded.get(upstream)])
        forwarded.set(
          upstream,
          ready.then(([args]) => upstream.write(encodeCommand(args))),
        )
      }
      incomplete.set(upstream, bytes)
    },
  )
}
