/** Tests the bundled CLI. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { cliFixture, MAIN } from '../support/cli/fixture.js'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const at = cliFixture()
const PROGRAM = join(MAIN, '../cli-main.js')

/** Returns the project files that a program executed, according to V8 coverage. */
function filesRun(main: string, args: readonly string[]): string[] {
  const counts = mkdtempSync(join(at.directory, 'counts-'))
  const env = at.env({ NODE_V8_COVERAGE: counts })
  const { status, stderr } = spawnSync(process.execPath, [main, ...args], { env, encoding: 'utf8' })
  assert.equal(status, 0, stderr)
  const scripts = readdirSync(counts).flatMap((file) => {
    const { result } = JSON.parse(readFileSync(join(counts, file), 'utf8')) as { result: { url: string }[] }
    return result.filter(({ url }) => url.startsWith('file:')).map(({ url }) => fileURLToPath(url))
  })
  return scripts.filter((file) => file.startsWith(root) && !file.includes('/node_modules/'))
}

describe('the project code that `run` loads', () => {
  test('is one file and its launcher', () => {
    assert.deepEqual(filesRun(MAIN, ['run', 'k', '--', 'true']).sort(), [PROGRAM, MAIN])
  })

  test('control: is many files without bundling', () => {
    const files = filesRun(join(root, 'dist/src/cli/main.js'), ['run', 'k', '--', 'true'])
    assert.ok(files.length > 20, files.join('\n'))
  })
})

test('package.json names the file that the tests run', () => {
  const { bin } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { bin: { holdfast: string } }
  assert.equal(join(root, bin.holdfast), MAIN)
  const directory = join(root, 'test')
  const elsewhere = readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts') && file !== 'package/cli-bundle.test.ts')
    .filter((file) => readFileSync(join(directory, file), 'utf8').includes('src/cli/main.js'))
  assert.deepEqual(elsewhere, [], 'these run something that does not ship')
})

test('every program of the command is bundled, strict, and names no machine', () => {
  const sources = ['src/cli', 'lab/cli']
    .flatMap((directory) => readdirSync(join(root, directory)))
    .filter((file) => /(?:^|-)main\.ts$/.test(file))
  const programs = readdirSync(dirname(MAIN)).filter((file) => file.endsWith('.js'))
  assert.deepEqual(programs, ['cli-main.js', ...sources.map((file) => file.replace('.ts', '.js'))].sort())
  for (const program of programs) {
    const text = readFileSync(join(dirname(MAIN), program), 'utf8')
    assert.match(text, /^(?:#!.*\n)?'use strict'\n/, program)
    assert.ok(!text.includes(root.replace(/\/$/, '')), `${program} names ${root}`)
  }
})

test('the program does not use import(), which fails in cached code', () => {
  assert.doesNotMatch(readFileSync(PROGRAM, 'utf8').replaceAll('\n', ''), /\bimport\(/)
})

test('--licenses prints the licences of holdfast and of the bundled packages', async () => {
  const { stdout } = await at.run(['--licenses'])
  for (const file of ['LICENSE', 'node_modules/ioredis/LICENSE', 'node_modules/croner/LICENSE'])
    assert.ok(stdout.includes(readFileSync(join(root, file), 'utf8').trim()), file)
})

test('an internal error prints a readable stack trace', async () => {
  const breaking = join(at.directory, 'breaking.cjs')
  writeFileSync(breaking, "require('node:os').homedir = () => { throw new RangeError('broken on purpose'); }")
  const env = { HOLDFAST_DEBUG: '1', XDG_STATE_HOME: '', NODE_OPTIONS: `--require ${breaking}` }
  const { code, stderr } = await at.run(['run', 'k', '--', 'true'], { env })
  assert.equal(code, 64)
  assert.match(stderr, /\n.* at homeDirectory \(.*\/bundle\/cli\/cli-main\.js:\d+:\d+\)/)
})

test('an event loop that empties before the command completes is an internal error', async () => {
  const mute = join(at.directory, 'mute.cjs')
  writeFileSync(
    mute,
    "const fs = require('node:fs'); const { write } = fs; fs.write = (fd, ...rest) => fd === 1 || write(fd, ...rest)",
  )
  const { code, stderr } = await at.run(['--version'], { env: { NODE_OPTIONS: `--require ${mute}` } })
  assert.equal(code, 70)
  assert.match(stderr, /^holdfast: unexpected error: [^\n]+\n$/)
})
