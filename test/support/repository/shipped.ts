/** The source from which the package is built: `src/`, and `lab/` without the soaks. */
import { readdirSync, readFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { fileURLToPath } from 'node:url'

const ROOT = fileURLToPath(new URL('../../../..', import.meta.url))

/** `path` is relative to the repository, with `/`. */
export const isShipped = (path: string): boolean => /^(?:src\/|lab\/(?!soak\/))/.test(path)

/** Returns the path and text of each file whose path matches `pattern`. */
export const readShipped = (pattern = /\.ts$/): { path: string; text: string }[] =>
  ['src', 'lab']
    .flatMap((directory) =>
      readdirSync(join(ROOT, directory), { recursive: true, encoding: 'utf8' }).map(
        (path) => `${directory}/${path.replaceAll(sep, '/')}`,
      ),
    )
    .filter((path) => isShipped(path) && pattern.test(path))
    .map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }))
