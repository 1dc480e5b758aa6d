import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fillTables, linkedResults, manualPages } from '../../../scripts/results/fill.js'
import { fileNameOf, LATEST, PUBLISHED, ROOT } from '../../../scripts/results/record.js'

const published = readdirSync(join(ROOT, PUBLISHED))
  .filter((name) => name.endsWith('.md'))
  .map((name) => ({ name, text: readFileSync(join(ROOT, PUBLISHED, name), 'utf8') }))

test("the manual's tables are those of the published results", () => {
  const filled = []
  const resultOf = (command) => {
    const { name, text } = published.find(({ text }) => text.startsWith(`# ${command}\n`))
    filled.push(name)
    return text
  }
  const pages = manualPages().map((file) => readFileSync(file, 'utf8'))
  for (const page of pages) assert.equal(fillTables(page, resultOf), page, 'run "npm run docs:results"')
  assert.equal(filled.length, pages.join('').match(/<!-- result:/g).length)
  assert.deepEqual(new Set(published.map(({ name }) => name)), new Set([...filled, ...pages.flatMap(linkedResults)]))
})

test('no published result has progress lines', () => {
  const progress = /^(?:up to seed \d|\[[\d.]+ min\]|\d+ seeds, \d+ failed$|.*: (?:round|trial) \d+ of \d+$)/m
  assert.deepEqual(
    published.filter(({ text }) => progress.test(text)).map(({ name }) => name),
    [],
  )
})

test('a soak leaves its progress out of its result', () => {
  const soak = JSON.stringify(new URL('../../../lab/soak/job-health.js', import.meta.url))
  assert.match(record(`await (await import(${soak})).run(['1', '250'])`), /Exit code: 0\n\n\{"histories":1,.*\n$/)
})

function record(body: string): string {
  const command = `bench example-${process.pid}`
  const module = JSON.stringify(new URL('../../../scripts/results/record.js', import.meta.url))
  const program = `await (await import(${module})).recordResult('${command}', async () => { ${body} })`
  spawnSync(process.execPath, ['--input-type=module', '-e', program])
  const file = join(ROOT, LATEST, fileNameOf(command))
  const result = readFileSync(file, 'utf8')
  rmSync(file)
  return result
}

const PAGE = 'Before.\n\n<!-- result: bench example -->\n| Store | ms |\n|---|---|\n| Redis | 1 |\n\nAfter.\n'
const PRINT = String.raw`console.log('| Other |\n| --- |\n\n| Store |   ms |\n| ----- | ---: |\n| Redis |    2 |')`

test('a run fills the table that has its header, with the version and the hardware', () => {
  const result = record(PRINT)
  assert.match(
    fillTables(PAGE, () => result),
    /\| Redis \| 2 \|\n\n\*Measured with holdfast (?:between )?\d.*; Node.js .*; \d+ cores .*\n\nAfter.\n$/,
  )
  assert.throws(() => fillTables(PAGE.replace('ms', 's'), () => result), /must print one table/)
})

test('a failed run fills nothing', () => {
  for (const failure of ['process.exitCode = 1', 'throw new Error()'])
    assert.throws(() => fillTables(PAGE, () => record(`${PRINT}; ${failure}`)), /failed/)
})
