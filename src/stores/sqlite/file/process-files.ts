/** Tells what this process has open or loaded, without opening the lease file. Unknown counts as nothing. */
import { fstatSync, readdirSync, readFileSync } from 'node:fs'

/** Counts the process's memory mappings of the start of a file. Needs Linux: see proc_pid_maps(5). */
export function countMappings(path: string): number {
  const ending = ` ${path.replaceAll('\n', '\\012')}`
  const lines = readProc('maps').split('\n')
  return lines.filter((line) => line.endsWith(ending) && /^\S+ \S+ 0+ /.test(line)).length
}

const MANY_DESCRIPTORS = 500
let listed = 0

/** Whether the latest search had so many descriptors to examine that it took milliseconds. */
export const hasManyDescriptors = (): boolean => listed > MANY_DESCRIPTORS

/** Returns the descriptors, of all threads, for the file with this device and inode. */
export function descriptorsOf(id: string | null): number[] {
  const isFile = (descriptor: number) => {
    const stat = attempt(() => fstatSync(descriptor, { bigint: true }))
    return stat !== undefined && `${stat.dev}:${stat.ino}` === id
  }
  const directory = process.platform === 'linux' ? '/proc/self/fd' : '/dev/fd'
  if (id === null) return []
  const all = attempt(() => readdirSync(directory)) ?? []
  listed = all.length
  return all.map(Number).filter(isFile)
}

/** Only Linux shows this: see proc_pid_fdinfo(5). */
export const hasWriteLock = (descriptor: number): boolean => /^lock:.* WRITE /m.test(readProc(`fdinfo/${descriptor}`))

/** The addons that contain SQLite. Prisma's is called `query_engine`. */
const SQLITE_ADDON = /(?:sqlite|sqlcipher|libsql|turso|query_engine).*\.node$/i
let counted: { readonly libraries: string | undefined; readonly addons: number } | undefined

/** Counts the loaded addons that contain SQLite. This is cheap on Linux, and takes milliseconds elsewhere. */
export function countSqliteAddons(): number {
  if (process.platform !== 'linux') return countAmong(attempt(reportedLibraries) ?? [])
  // The size of the loaded libraries changes with each new one.
  const libraries = /^VmLib:.*/m.exec(readProc('status'))?.[0]
  if (!libraries || counted?.libraries !== libraries)
    counted = { libraries, addons: countAmong(readProc('maps').match(/\/.*\.node(?=( \(deleted\))?$)/gm) ?? []) }
  return counted.addons
}

/** The application's own directory may have any name, so only the package and the file count. */
const countAmong = (paths: readonly string[]): number =>
  [...new Set(paths)].filter((path) => SQLITE_ADDON.test(path.replace(/^.*\/node_modules\/|^.*\//, ''))).length

function reportedLibraries(): string[] {
  const report = process.report as typeof process.report & { excludeNetwork?: boolean | undefined }
  const { excludeNetwork = false } = report
  // The report would otherwise look up the name of every peer.
  report.excludeNetwork = true
  try {
    return (report.getReport() as { sharedObjects: string[] }).sharedObjects
  } finally {
    report.excludeNetwork = excludeNetwork
  }
}

const readProc = (name: string): string => attempt(() => readFileSync(`/proc/self/${name}`, 'utf8')) ?? ''

function attempt<T>(work: () => T): T | undefined {
  try {
    return work()
  } catch {
    return undefined
  }
}
