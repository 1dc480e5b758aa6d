import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Catalog } from '../../../scripts/results/catalog.js'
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

/** Returns a repository with one commit, and a function that writes a result into it. */
function repository(t) {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-results-'))
  t.after(() => rmSync(root, { recursive: true }))
  const git = (...args) =>
    execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...args], {
      cwd: root,
      encoding: 'utf8',
      env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' },
    }).trim()
  git('init', '--quiet')
  git('commit', '--allow-empty', '--message', 'First')
  const head = git('rev-parse', '--short', 'HEAD')
  mkdirSync(join(root, LATEST), { recursive: true })
  const write = (path, command, commit = head) =>
    writeFileSync(join(root, path), `# ${command}\n\n- Commit: ${commit}\n`)
  return { root, head, git, write }
}

test('a run replaces the published result of the same command, and a new result gets a short name', (t) => {
  const { root, write } = repository(t)
  write(`${PUBLISHED}/bench-a-far.md`, 'bench a --rtt 60')
  write(`${PUBLISHED}/bench-a.md`, 'bench a')
  write(`${LATEST}/one.md`, 'bench a --rtt 60')
  write(`${LATEST}/two.md`, 'bench b --rounds 3')
  write(`${LATEST}/three.md`, 'bench a --rounds 1')
  const catalog = new Catalog(root)
  for (const name of ['bench-a.md', 'bench-a-far.md']) catalog.byName(name)
  catalog.byCommand('bench b --rounds 3')
  const renewed = [...catalog.renewed].map(([name, latest]) => `${latest.name} ${name}`)
  assert.deepEqual(renewed, ['one.md bench-a-far.md', 'two.md bench-b.md'])
  assert.throws(() => catalog.byCommand('bench a --rounds 1'), /bench-a.md is the result of "bench a"/)
  assert.throws(() => catalog.byName('bench-c.md'), /no result for bench-c.md/)
  write(`${LATEST}/four.md`, 'bench b')
  assert.throws(() => new Catalog(root).byName('bench-b.md'), /several results/)
})

test('a run on uncommitted changes, or on a commit that has left the branch, is not published', (t) => {
  const { root, head, git, write } = repository(t)
  git('commit', '--amend', '--allow-empty', '--message', 'Amended')
  for (const commit of [`${git('rev-parse', '--short', 'HEAD')}-dirty`, 'unknown', head]) {
    write(`${LATEST}/bench-a.md`, 'bench a', commit)
    assert.throws(() => new Catalog(root).byName('bench-a.md'), /nobody could repeat it/, commit)
  }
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
    /\| Redis \| 2 \|\n\n\*Measured with holdfast \d.*; Node.js .*; \d+ cores .*\n\nAfter.\n$/,
  )
  assert.throws(() => fillTables(PAGE.replace('ms', 's'), () => result), /must print one table/)
})

test('a failed run fills nothing', () => {
  for (const failure of ['process.exitCode = 1', 'throw new Error()'])
    assert.throws(() => fillTables(PAGE, () => record(`${PRINT}; ${failure}`)), /failed/)
})
