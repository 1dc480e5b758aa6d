import { homedir } from 'node:os'
import { isAbsolute, resolve } from 'node:path'
import { InputError } from './input-error.js'

/** Makes a path absolute and expands a leading `~/`, which shells do not expand inside a URL. */
export const resolvePath = (path: string): string =>
  path.startsWith('~/') ? resolve(homeDirectory('for ~/; use an absolute path'), path.slice(2)) : resolve(path)

/** @throws InputError if the user has no home directory. `advice` completes the message. */
export function homeDirectory(advice: string): string {
  try {
    const found = homedir()
    if (isAbsolute(found)) return found
  } catch {
    // The user has neither HOME nor an entry in the user database.
  }
  throw new InputError(`the current user has no home directory ${advice}`)
}
