/** Which runs `npm run docs:results` publishes. These tests need git, which the quick tests do without. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Catalog } from '../../scripts/results/catalog.js'
import { LATEST, PUBLISHED } from '../../scripts/results/record.js'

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
