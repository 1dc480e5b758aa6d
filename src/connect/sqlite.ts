import type { StoreAdapter } from './adapter.js'
import { InputError } from './input-error.js'
import { resolvePath } from './paths.js'
import { decode, invalidUrl } from './url-parts.js'

export interface SqliteDescription {
  readonly kind: 'sqlite'
  /** An absolute path, so that a nested call finds the same file from any working directory. */
  readonly path: string
}

/** Parses `sqlite:relative/path`, `sqlite:/path`, `sqlite:///path` or `sqlite:~/path`. */
function parseSqliteUrl(url: string): SqliteDescription {
  const text = url.slice('sqlite:'.length)
  if (text.startsWith('//') && !text.startsWith('///')) {
    throw invalidUrl(url, 'a SQLite URL has no host; use sqlite:relative/path or sqlite:/absolute/path')
  }
  if (text.includes('?'))
    throw invalidUrl(
      url,
      'a SQLite URL takes no parameters; remove the ? and what follows it. ' +
        'Only if the ? is part of the file name, write it as %3F',
    )
  const path = decode(url, text.replace(/^\/{3}/, '/'))
  if (path === '') throw invalidUrl(url, 'missing file name; use sqlite:path')
  if (path.startsWith(':memory')) {
    throw invalidUrl(url, 'an in-memory database cannot be shared with other processes; specify a file')
  }
  // Windows would read `/C:/data` as a directory named `C:` on the current drive.
  const hasDrive = process.platform === 'win32' && /^\/[a-z]:/i.test(path)
  return { kind: 'sqlite', path: resolvePath(hasDrive ? path.slice(1) : path) }
}

export const sqliteAdapter: StoreAdapter<SqliteDescription> = {
  schemes: { sqlite: parseSqliteUrl },
  endsWithName: /^sqlite:/i,
  restartGrace: false,
  filePath: ({ path }) => path,
  format: ({ path }) => `sqlite:${path.replace(/[\s%?\p{Cc}]/gu, (character) => encodeURIComponent(character))}`,
  describe: ({ path }) => path,
  async open({ path }) {
    const { sqliteStore } = await import('../stores/sqlite.js')
    return sqliteStore({ path })
  },
  quorumMember({ path }) {
    throw new InputError(
      `${path}: a lease file is local to one host and cannot be a quorum member; use it alone, or use three servers`,
    )
  },
}
