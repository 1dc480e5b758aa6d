/** Finds the process at the other end of a loopback connection, through Linux's `/proc`. It needs no privilege. */
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Socket } from 'node:net'

/** Java connects to IPv4 addresses through IPv6 sockets. */
const SOCKET_TABLES = ['/proc/net/tcp', '/proc/net/tcp6']

export const canFindSenders = (): boolean => SOCKET_TABLES.some((table) => existsSync(table))

/** Returns the candidate that opened an accepted connection, unless it has closed its end already. */
export function findSender<T extends { readonly pid: number }>(
  accepted: Socket,
  candidates: Iterable<T>,
): T | undefined {
  const hex = (port = 0) => port.toString(16).toUpperCase().padStart(4, '0')
  // The addresses are followed by the state, five other columns and the inode.
  const row = new RegExp(`:${hex(accepted.remotePort)} \\w+:${hex(accepted.localPort)} 01(?: +\\S+){5} +(\\d+)`)
  for (const table of SOCKET_TABLES) {
    const inode = row.exec(unlessGone(() => readFileSync(table, 'latin1')) ?? '')?.[1]
    if (inode) return [...candidates].find(({ pid }) => hasOpen(pid, `socket:[${inode}]`))
  }
  return undefined
}

function hasOpen(pid: number, target: string): boolean {
  const descriptors = unlessGone(() => readdirSync(`/proc/${pid}/fd`)) ?? []
  return descriptors.some((fd) => unlessGone(() => readlinkSync(`/proc/${pid}/fd/${fd}`)) === target)
}

/** Processes and their descriptors can disappear at any moment. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}
