import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'

const root = new URL('../../../../', import.meta.url)
const read = (path: string): string => readFileSync(new URL(path, root), 'utf8')

test('the index of examples/ has one line for each entry', () => {
  const entries = readdirSync(new URL('examples', root)).filter((name) => name !== 'README.md' && !name.startsWith('.'))
  assert.deepEqual(
    read('examples/README.md')
      .match(/(?<=^- \[\S+\]\()[^/)]+/gm)
      ?.sort(),
    entries.sort(),
  )
})

test('each demo says that it is building', () => {
  const demos = Object.entries<string>(JSON.parse(read('package.json')).scripts).filter(([name]) => /^demo/.test(name))
  assert.ok(demos.length > 0)
  for (const [name, script] of demos) assert.match(script, /^echo Building /, name)
})
