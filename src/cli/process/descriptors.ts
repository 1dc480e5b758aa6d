/**
 * The descriptors above 2 that holdfast has inherited, as from `3<file`. They are meant for the command.
 *
 * As it starts, Node.js marks the descriptors up to 15 as close-on-exec, and any that follow without a gap. Its event
 * loops then take the free numbers up to 16 at least, so a file that is opened later cannot be among these.
 */
import type { IOType } from 'node:child_process'
import { fstatSync, openSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { ENGINE } from '../../runtime/engine.js'
import { canSeeProcesses } from './processes.js'

const LAST_MARKED = 15
const O_ACCMODE = 0o3
const O_CLOEXEC = 0o2000000

interface Inherited {
  /** A child gets these only if it is given them. */
  readonly marked: readonly number[]
  /** A child gets these unless it is given others in their place. */
  readonly unmarked: readonly number[]
}

export function attempt<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

function flagsOf(fd: number): number {
  const flags = attempt(() => /^flags:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8'))?.[1])
  return flags === undefined ? O_CLOEXEC : Number.parseInt(flags, 8)
}

function findInProc(): Inherited {
  const open = readdirSync('/proc/self/fd')
    .map((name) => ({ fd: Number(name), link: attempt(() => readlinkSync(`/proc/self/fd/${name}`)) ?? '' }))
    .filter(({ fd, link }) => fd > 2 && link !== '')
    .sort((a, b) => a.fd - b.fd)
  // An event loop has anonymous inodes and both ends of some pipes. The pipe of make's job server comes before them.
  const firstOwn = open.find(({ link }) => link.startsWith('anon_inode:'))?.fd ?? 0
  const isOtherEnd = (fd: number, other: number) => fd !== other && ((flagsOf(fd) ^ flagsOf(other)) & O_ACCMODE) !== 0
  const isOwn = (fd: number, link: string) =>
    link.startsWith('anon_inode:') ||
    (link.startsWith('pipe:') && fd > firstOwn && open.some((each) => each.link === link && isOtherEnd(fd, each.fd)))
  const marked: number[] = []
  const unmarked: number[] = []
  for (const { fd, link } of open) {
    if (fd <= LAST_MARKED + 1 || marked.includes(fd - 1)) {
      if (!isOwn(fd, link)) marked.push(fd)
    } else if ((flagsOf(fd) & O_CLOEXEC) === 0) unmarked.push(fd)
  }
  // To replace a descriptor, a child needs free numbers above it, and the limit may have been lowered since.
  const highest = unmarked.length > 0 ? openFilesLimit() - open.length : 0
  return { marked, unmarked: unmarked.filter((fd) => fd < highest) }
}

export const openFilesLimit = (): number =>
  Number(/^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1] ?? Number.POSITIVE_INFINITY)

/** Without `/proc`, an inherited pipe cannot be told from that of an event loop. */
function findFiles(): number[] {
  const candidates = Array.from({ length: LAST_MARKED - 2 }, (_, index) => index + 3)
  return candidates.filter((fd) => {
    // After a plain stat of a pipe or a socket, Node.js stops resolving symbolic links, and so cannot load a driver
    // that pnpm has installed. A bigint stat does not have that effect.
    const stats = attempt(() => fstatSync(fd, { bigint: true }))
    return stats?.isFile() || stats?.isCharacterDevice() || stats?.isSocket()
  })
}

function findInherited(): Inherited {
  // Bun and Deno have files of their own among the low numbers.
  if (ENGINE !== 'node' || process.platform === 'win32') return { marked: [], unmarked: [] }
  const { marked, unmarked } = (canSeeProcesses() && attempt(findInProc)) || { marked: findFiles(), unmarked: [] }
  // After `child_process.fork()`, this is holdfast's own channel to its parent.
  const channel = (process.channel as { fd?: number } | undefined)?.fd
  return { marked: marked.filter((fd) => fd !== channel), unmarked }
}

/** Read as the module loads, before the store or a log is opened. */
const INHERITED = findInherited()
let nullDevice: number | undefined
let withheld: number | undefined

/** Node.js's permission model may forbid this. The child then inherits the descriptor that it would have replaced. */
function openNull(): number | 'ignore' {
  nullDevice ??= attempt(() => openSync('/dev/null', 'r'))
  return nullDevice ?? 'ignore'
}

/** Keeps a descriptor such as `/dev/fd/3` from commands, so that its reader does not wait for a daemon of theirs. */
export function withholdDescriptor(path: string): void {
  withheld = Number(/^\/(?:dev|proc\/self)\/fd\/(\d+)$/.exec(path)?.[1])
}

function extend<T>(stdio: readonly T[], fds: readonly number[], source: (fd: number) => number | 'ignore') {
  const all: (T | IOType | number)[] = [...stdio]
  for (const fd of fds) {
    while (all.length < fd) all.push('ignore')
    if (all.length === fd) all.push(source(fd))
  }
  return all
}

/** Extends the `stdio` of a command, so that it has the inherited descriptors under the same numbers. */
export const withInherited = <T>(stdio: readonly T[]): (T | IOType | number)[] => {
  const marked = INHERITED.marked.filter((fd) => fd !== withheld)
  const replaced = INHERITED.unmarked.filter((fd) => fd === withheld)
  return extend(stdio, [...marked, ...replaced], (fd) => (fd === withheld ? openNull() : fd))
}

/** Extends the `stdio` of a helper, so that it keeps none of them open. `ignore` would leave them as they are. */
export const withoutInherited = <T>(stdio: readonly T[]): (T | IOType | number)[] =>
  extend(stdio, INHERITED.unmarked, openNull)
