import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
/** The directories that cite cases. This file is excluded, because its control cites invented ones. */
const DIRECTORIES = ['test', 'src', 'lab']
const SELF = 'test/unit/repository/cases.test.ts'

type Files = ReadonlyMap<string, string>

/** Returns the mismatches between the list of cases and the files that cite them. */
function problems(page: string, files: Files): string[] {
  const found: string[] = []
  const listed = new Set<string>()
  for (const [, number = '', where = ''] of page.matchAll(/^\| (B\d{3}) \|[^|]*\|[^|]*\|([^|]*)\|$/gm)) {
    if (listed.has(number)) found.push(`${number} is listed twice`)
    listed.add(number)
    for (const [, path = ''] of where.matchAll(/`((?:test|src|lab)\/[^`]+)`/g)) {
      const text = files.get(path)
      if (text === undefined) found.push(`${number}: there is no ${path}`)
      // The number must be in a string, such as a test title. A comment does not count.
      else if (!new RegExp(`['"\`][^'"\`\\n]*${number}`).test(text)) found.push(`${number}: ${path} does not cite it`)
    }
  }
  for (const [path, text] of files) {
    const unlisted = new Set((text.match(/\bB\d{3}\b/g) ?? []).filter((number) => !listed.has(number)))
    for (const number of unlisted) found.push(`${number} is cited in ${path}, but not listed`)
  }
  return found
}

test('the list of regression cases matches the tests that cite them', () => {
  const paths = DIRECTORIES.flatMap((directory) =>
    readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' })
      .filter((path) => path.endsWith('.ts'))
      .map((path) => `${directory}/${path.replaceAll(sep, '/')}`),
  ).filter((path) => path !== SELF)
  const files = new Map(paths.map((path) => [path, readFileSync(join(root, path), 'utf8')]))
  const page = readFileSync(join(root, 'test/unit/repository/regression-cases.md'), 'utf8')
  assert.deepEqual(problems(page, files), [])
})

test('the check finds missing files, and uncited, unlisted and duplicate cases', () => {
  const row = (number: string, path: string) => `| ${number} | x#1 | LOSS | \`${path}\` |\n`
  const page =
    row('B001', 'test/a.ts') + row('B002', 'test/gone.ts') + row('B003', 'test/a.ts') + row('B003', 'test/a.ts')
  assert.deepEqual(problems(page, new Map([['test/a.ts', "test('B001: x')\ntest('B009: y')\n"]])), [
    'B002: there is no test/gone.ts',
    'B003: test/a.ts does not cite it',
    'B003 is listed twice',
    'B003: test/a.ts does not cite it',
    'B009 is cited in test/a.ts, but not listed',
  ])
})
