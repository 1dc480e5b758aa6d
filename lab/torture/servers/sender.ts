/** Finds the process at the other end of a loopback connection, through Linux's `/proc`. It needs no privilege. */
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Socket } from 'node:net'
import { delay, now } from '../time.js'

const SOCKET_TABLE = '/proc/net/tcp'
/** Captures a row's two ports and its inode. The state `01` and five other columns are between them. */
const ESTABLISHED = /:(\w{4}) \w+:(\w{4}) 01(?: +\S+){5} +(\d+)/g
/** A lookup is slow on a busy host. Without pauses, the relays would stall, and the servers would all reconnect. */
const PAUSE = { minMs: 5, lookups: 3 }
/** A row can be missed while other sockets open and close. */
const MAX_TRIES = 5

export const canFindSenders = (): boolean => existsSync(SOCKET_TABLE)

export class Senders<T extends { readonly pid: number }> {
  readonly #candidates: Iterable<T>
  readonly #pending = new Map<Socket, { tries: number; onFound(sender: T): void }>()
  #lookupMs = 0

  constructor(candidates: Iterable<T>) {
    this.#candidates = candidates
  }

  /** Calls `onFound` with the candidate that opened an accepted connection, unless it has closed its end by then. */
  find(accepted: Socket, onFound: (sender: T) => void): void {
    if (this.#pending.set(accepted, { tries: 0, onFound }).size === 1) void this.#run()
  }

  async #run(): Promise<void> {
    while (this.#pending.size > 0) {
      await delay(PAUSE.minMs + PAUSE.lookups * this.#lookupMs)
      const startedAt = now()
      this.#lookUp()
      this.#lookupMs = now() - startedAt
    }
  }

  #lookUp(): void {
    const table = readFileSync(SOCKET_TABLE, 'latin1')
    const inodes = new Map([...table.matchAll(ESTABLISHED)].map(([, from, to, inode]) => [`${from} ${to}`, inode]))
    const owners = new Map([...this.#candidates].flatMap((each) => openFiles(each.pid).map((file) => [file, each])))
    const hex = (port = 0) => port.toString(16).toUpperCase().padStart(4, '0')
    for (const [socket, request] of [...this.#pending]) {
      const sender = owners.get(`socket:[${inodes.get(`${hex(socket.remotePort)} ${hex(socket.localPort)}`)}]`)
      if (sender || ++request.tries === MAX_TRIES) this.#pending.delete(socket)
      if (sender) request.onFound(sender)
    }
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
