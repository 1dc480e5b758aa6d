import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
/** The numbers that begin a call's first argument, as in `I4: …` or `I20 B120: …`. */
const TITLE = /\w\(\s*['"`]((?:[BI]\d+,? ?)+):/g

/** Returns the invariants of the page that no title cites, and the cited ones that the page lacks. */
function mismatches(page: string, sources: readonly string[]) {
  const listed = page.match(/(?<=^- \*\*)I\d+/gm) ?? []
  const cited = sources.flatMap((text) => [...text.matchAll(TITLE)].flatMap(([, title]) => title.match(/I\d+/g) ?? []))
  return { uncited: listed.filter((id) => !cited.includes(id)), unlisted: cited.filter((id) => !listed.includes(id)) }
}

test('every invariant is cited in the title of a test', () => {
  const sources = readdirSync(join(root, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && path !== join('unit', 'repository', 'invariants.test.ts'))
    .map((path) => readFileSync(join(root, 'test', path), 'utf8'))
  const page = readFileSync(join(root, 'docs/internals/invariants.md'), 'utf8')
  assert.deepEqual(mismatches(page, sources), { uncited: [], unlisted: [] })
})

test('a comment or a longer number is no citation, and an unknown number is found', () => {
  const page = '- **I1.** a\n- **I2.** b\n- **I3.** c\n'
  const sources = ["// I1: a\ntest('I12: b')", "test(\n  'B002, I3: c')"]
  assert.deepEqual(mismatches(page, sources), { uncited: ['I1', 'I2'], unlisted: ['I12'] })
})
