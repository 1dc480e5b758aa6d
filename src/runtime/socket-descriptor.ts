import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { loadLibc } from './libc.js'

export interface SocketLike {
  /** Undocumented, but the only way to obtain the file descriptor from Node.js and Bun. Deno omits `fd`. */
  readonly _handle?: { readonly fd?: number } | null
  readonly localPort?: number
  readonly remotePort?: number
}

/** Returns the file descriptor of a connected socket, or null if it is closed or cannot be found. */
export function socketDescriptor(socket: SocketLike | undefined): number | null {
  if (!socket?._handle) return null
  return socket._handle.fd ?? (loadLibc() && findByPorts(socket))
}

/** Call after passing sockets to a child. Deno makes them blocking, so its next read would stop the event loop. */
export function restoreSockets(descriptors: readonly number[]): void {
  for (const descriptor of descriptors) loadLibc()?.setNonBlocking(descriptor)
}

/** Looks a TCP connection up in Linux's `/proc`. See proc_pid_net(5). */
function findByPorts({ localPort, remotePort }: SocketLike): number | null {
  const portOf = (address = '') => Number.parseInt(address.slice(-4), 16)
  const links = ['tcp', 'tcp6']
    .flatMap((table) => attempt(() => readFileSync(`/proc/self/net/${table}`, 'latin1').split('\n')) ?? [])
    .map((line) => line.trim().split(/\s+/))
    .filter(([, local, remote]) => portOf(local) === localPort && portOf(remote) === remotePort)
    .map((fields) => `socket:[${fields[9]}]`)
  const own = (attempt(() => readdirSync('/proc/self/fd')) ?? []).filter((fd) =>
    links.includes(attempt(() => readlinkSync(`/proc/self/fd/${fd}`)) ?? ''),
  )
  // Connections to two hosts can have the same ports.
  return own.length === 1 ? Number(own[0]) : null
}

function attempt<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}
