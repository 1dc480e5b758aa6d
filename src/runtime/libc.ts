/** The Linux calls that Bun and Deno offer only through their foreign function interface. */
import { ENGINE } from './engine.js'

export interface Libc {
  /** Returns CLOCK_MONOTONIC in milliseconds. */
  monotonic(): number
  /** Returns CLOCK_BOOTTIME in milliseconds. It also runs during system suspend. */
  boot(): number
  setNonBlocking(descriptor: number): void
}

interface Symbols {
  clock_gettime(clock: number, timespec: BigInt64Array): number
  fcntl(descriptor: number, command: number, argument: number): number
}

interface Ffi {
  dlopen(name: string, symbols: object): { readonly symbols: Symbols }
}

interface DenoApi extends Ffi {
  readonly permissions: { querySync(permission: { name: string }): { state: string } }
}

const [CLOCK_MONOTONIC, CLOCK_BOOTTIME] = [1, 7]
const [F_GETFL, F_SETFL, O_NONBLOCK] = [3, 4, 0o4000]
/** The constants above and the layout of `timespec` are those of these architectures. */
const ARCHITECTURES = ['x64', 'arm64']
/** musl also answers to this name. */
const LIBRARY = 'libc.so.6'

function openSymbols(): Symbols | null {
  if (ENGINE === 'bun') {
    return (process.getBuiltinModule('bun:ffi') as Ffi).dlopen(LIBRARY, {
      clock_gettime: { args: ['i32', 'ptr'], returns: 'i32' },
      fcntl: { args: ['i32', 'i32', 'i32'], returns: 'i32' },
    }).symbols
  }
  const deno = Reflect.get(globalThis, 'Deno') as DenoApi
  // Without the permission, Deno would prompt for it.
  if (deno.permissions.querySync({ name: 'ffi' }).state !== 'granted') return null
  return deno.dlopen(LIBRARY, {
    clock_gettime: { parameters: ['i32', 'buffer'], result: 'i32' },
    fcntl: { parameters: ['i32', 'i32', 'i32'], result: 'i32' },
  }).symbols
}

function open(): Libc | null {
  const symbols = openSymbols()
  const timespec = new BigInt64Array(2)
  if (!symbols || [CLOCK_MONOTONIC, CLOCK_BOOTTIME].some((id) => symbols.clock_gettime(id, timespec) !== 0)) return null
  const read = (id: number) => {
    symbols.clock_gettime(id, timespec)
    return Number(timespec[0]) * 1000 + Math.floor(Number(timespec[1]) / 1000) / 1000
  }
  return {
    monotonic: () => read(CLOCK_MONOTONIC),
    boot: () => read(CLOCK_BOOTTIME),
    setNonBlocking: (fd) => void symbols.fcntl(fd, F_SETFL, symbols.fcntl(fd, F_GETFL, 0) | O_NONBLOCK),
  }
}

let loaded: Libc | null | undefined

/** Returns null on other runtimes and systems, and if the interface is disabled. */
export function loadLibc(): Libc | null {
  if (ENGINE !== 'bun' && ENGINE !== 'deno') return null
  if (loaded !== undefined) return loaded
  try {
    loaded = process.platform === 'linux' && ARCHITECTURES.includes(process.arch) ? open() : null
  } catch {
    loaded = null
  }
  return loaded
}
