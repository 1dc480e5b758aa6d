/** Finds installed server programs. */
import { existsSync, readdirSync } from 'node:fs'
import { delimiter, isAbsolute, join } from 'node:path'

export const notInstalled = (what: string, debianPackage: string, alternative: string): Error =>
  new Error(`${what} was not found; install it (Debian and Ubuntu: apt install ${debianPackage}), or ${alternative}`)

/** Returns the path of the first of `names` on the PATH or in `directories`. */
export function searchPath(names: readonly string[], directories: string[] = []): string | undefined {
  const searched = [...(process.env.PATH ?? '').split(delimiter).filter(isAbsolute), ...directories]
  return searched.flatMap((directory) => names.map((name) => join(directory, name))).find(existsSync)
}

/** For a program that Debian does not package. `source` says how to install it. */
export function notFound(name: string, source: string): never {
  throw new Error(`${name} was not found; install it (${source}), or add its directory to PATH`)
}

/** Like `searchPath`, but names the Debian package if the program is missing. */
export function findProgram(names: readonly string[], debianPackage: string, directories: string[] = []): string {
  const found = searchPath(names, directories)
  if (!found) throw notInstalled(names.join(' or '), debianPackage, 'add its directory to PATH')
  return found
}

/** Returns `parent/ENTRY/rest` for each entry of `parent`, highest version first. */
export function inEachEntry(parent: string, rest: string): string[] {
  const entries = existsSync(parent) ? readdirSync(parent) : []
  return entries.sort((a, b) => Number(b) - Number(a)).map((entry) => join(parent, entry, rest))
}
