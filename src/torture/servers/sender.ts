/** Finds the process at the other end of a loopback connection, through Linux's `/proc`. It needs no privilege. */
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Socket } from 'node:net'

/** Java connects to IPv4 addresses through IPv6 sockets. */
const SOCKET_TABLES = ['/proc/net/tcp', '/proc/net/tcp6']

export const canFindSenders = (): boolean => SOCKET_TABLES.some((table) => existsSync(table))

/**
 * Reads the state of all sockets, which is slow on a busy host. The result gives the candidate that opened an accepted
 * connection, unless it has closed its end already.
 */
export function readSenders<T extends { readonly pid: number }>(
  candidates: Iterable<T>,
): (accepted: Socket) => T | undefined {
  const tables = SOCKET_TABLES.map((table) => unlessGone(() => readFileSync(table, 'latin1'))).join('')
  const owners = new Map([...candidates].flatMap((each) => openFiles(each.pid).map((file) => [file, each] as const)))
  const hex = (port = 0) => port.toString(16).toUpperCase().padStart(4, '0')
  return ({ remotePort, localPort }) => {
    // The addresses are followed by the state, five other columns and the inode.
    const row = new RegExp(`:${hex(remotePort)} \\w+:${hex(localPort)} 01(?: +\\S+){5} +(\\d+)`)
    return owners.get(`socket:[${row.exec(tables)?.[1]}]`)
  }
}

function openFiles(pid: number): (string | undefined)[] {
  const descriptors = unlessGone(() => readdirSync(`/proc/${pid}/fd`)) ?? []
  return descriptors.map((fd) => unlessGone(() => readlinkSync(`/proc/${pid}/fd/${fd}`)))
}

/** Processes and their descriptors can disappear at any moment. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}
