/** The pages that guide a reader through the source must name files that exist. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** Each page, and the directory to which its paths are relative. */
const PAGES = {
  'src/core/README.md': 'src/core',
  'src/fencing/sql/README.md': 'src/fencing/sql',
  'docs/internals/run.md': 'src/cli',
  'docs/internals/stores/redis.md': 'src/stores/redis',
  'docs/internals/stores/sql-session.md': 'src/stores/sql-session',
  'docs/internals/stores/sql-table.md': 'src/stores/sql-table',
}

/** Returns the files and directories that a page names. A column headed "In `dir/`" is relative to that directory. */
function namedPaths(text: string, directory: string): string[] {
  return text.split(/\n\s*\n/).flatMap((block) => {
    const [heading = [], ...rows] = block.split('\n').map((line) => line.split('|'))
    const inColumn = (column: number) => /^ In `(.+)` $/.exec(heading[column] ?? '')?.[1] ?? ''
    const resolve = (cell: string, base: string) =>
      [...cell.matchAll(/`([\w./-]+(?:\.ts|\/))`/g)].map(([, path = '']) =>
        /^(?:src|lab|test)\//.test(path) ? path : join(directory, base, path),
      )
    return [
      ...heading.flatMap((cell) => resolve(cell, '')),
      ...rows.flatMap((cells) => cells.flatMap((cell, column) => resolve(cell, inColumn(column)))),
    ]
  })
}

const missing = (paths: readonly string[]): string[] => paths.filter((path) => !existsSync(join(root, path)))

for (const [page, directory] of Object.entries(PAGES))
  test(`${page} names only files that exist`, () => {
    const paths = namedPaths(readFileSync(join(root, page), 'utf8'), directory)
    assert.ok(paths.length > 10)
    assert.deepEqual(missing(paths), [])
  })

test('control: a missing file is found in the text, and in the directory of its column', () => {
  const page = '`lease.ts` and `gone.ts`\n\n| Duty | In `../util/` |\n|---|---|\n| `run.ts` | `async.ts`, `lease.ts` |'
  assert.deepEqual(missing(namedPaths(page, 'src/core')), [join('src/core/gone.ts'), join('src/util/lease.ts')])
})
