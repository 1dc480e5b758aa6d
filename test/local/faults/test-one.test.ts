/** Runs `npm run test:one` in a small project that has this repository's scripts. */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, mkdtempSync, realpathSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, beforeEach, test } from 'node:test'
import { buildSync } from 'esbuild'
import { ROOT, writeFiles } from '../../support/host/packaging.js'

const project = realpathSync(mkdtempSync(join(tmpdir(), 'holdfast-test-one-')))
after(() => rmSync(project, { recursive: true, force: true }))

const half = (body) => `interface Unused {\n  line: 2\n}\n\nexport function half(n: number): number {\n  ${body}\n}\n`
const IMPORTS = "import assert from 'node:assert'\nimport { describe, test } from 'node:test'\n"
const BUILD = `const fs = require('node:fs')
  require('esbuild').buildSync({ entryPoints: ['src/half.ts'], outdir: 'dist/bundle' })
  require('esbuild').buildSync({ entryPoints: ['test/**/*.ts', 'scripts/**/*.ts'], outbase: '.', outdir: 'dist' })
  fs.mkdirSync('dist/bundle/cli', { recursive: true })
  fs.writeFileSync('dist/bundle/cli/holdfast.1', '')`
writeFiles(project, {
  'package.json': JSON.stringify({ type: 'module', scripts: { build: 'node build.cjs' } }),
  'build.cjs': BUILD,
  'bench/none.ts': '',
  'examples/none.ts': '',
  'lab/none.ts': '',
  'test/unit/half.test.ts': `${IMPORTS}import { half } from '../../src/half.js'
    describe('half', () => {
      test('of four (even)', () => assert.equal(half(4), 2))
      test('of six', () => assert.equal(half(6), 3))
    })`,
  'test/support/command.ts': `export { half } from '../../${'bundle'}/half.js'`,
  'test/local/command.test.ts': `${IMPORTS}import { half } from '../support/command.js'
    test('the command', () => assert.equal(half(4), 2))`,
})
for (const path of ['scripts/test.ts', 'scripts/test', 'test/support/host/toolchains.ts'])
  cpSync(join(ROOT, path), join(project, path), { recursive: true })
symlinkSync(join(ROOT, 'node_modules'), join(project, 'node_modules'), 'junction')
const outfile = join(project, 'dist/scripts/one.js')
const entryPoints = [join(ROOT, 'scripts/test-one.ts')]
buildSync({ entryPoints, outfile, bundle: true, packages: 'external', platform: 'node', format: 'esm' })

const edit = (body) => writeFiles(project, { 'src/half.ts': half(body) })
beforeEach(() => edit('return n / 2'))

const env = { ...process.env, NODE_TEST_CONTEXT: undefined }
function testOne(...args) {
  const { status, stdout, stderr } = spawnSync(process.execPath, [outfile, ...args], { env, encoding: 'utf8' })
  return { status, output: stdout + stderr }
}

test('accepts a path as an editor, a shell or a stack trace shows it', () => {
  const absolute = `${join(project, 'test/unit/half.test.ts')}:5:7`
  for (const path of [absolute, '.\\test\\unit\\half.test.ts', 'dist/test/unit/half.test.js', 'test/unit/', 'half'])
    assert.match(testOne(path).output, /test\/unit\/half\.test\.ts \(2 passed\)/, path)
})

test('selects a test by its name, and refuses a name, path or flag that matches nothing', () => {
  for (const name of ['four (even)', 'half > of six'])
    assert.match(testOne('half', name).output, /^1 passed, 0 failed, 0 skipped$/m)
  for (const [args, message] of [
    [['half', 'of five'], /No test has "of five" in its name/],
    [['quarter'], /No test file .* matches "quarter"/],
    [['half', '--wach'], /^Unknown option '--wach'.*Usage: npm run test:one/s],
  ]) {
    const { status, output } = testOne(...args)
    assert.equal(status, 64, output)
    assert.match(output, message)
  }
})

test('tests the edit, and reports its TypeScript line', () => {
  edit("throw new Error('planted')")
  const { status, output } = testOne('half', 'of six')
  assert.equal(status, 1)
  assert.match(output, /planted\n +at half \(src\/half\.ts:6:9\)\n.*\(test\/unit\/half\.test\.ts:6:\d+\)/)
  edit('return n /')
  assert.match(testOne('half').output, /ERROR.*src.half\.ts:7/s)
})

test('builds the bundles for a test that needs them, and never leaves old ones', () => {
  assert.match(testOne('command').output, /Running "npm run build".*1 passed, 0 failed/s)
  assert.doesNotMatch(testOne('command').output, /npm run build/)
  edit('return n / 4')
  assert.doesNotMatch(testOne('half').output, /Running/)
  assert.equal(existsSync(join(project, 'dist/bundle')), false)
  assert.match(testOne('command').output, /Running "npm run build".*0 passed, 1 failed/s)
})

test('--watch runs the test again after each edit, also after a failure', async (t) => {
  const child = spawn(process.execPath, [outfile, 'half', '--watch'], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  t.after(() => child.kill() && once(child, 'exit'))
  const chunks = child.stdout.setEncoding('utf8')[Symbol.asyncIterator]()
  async function nextRun() {
    let output = ''
    while (!output.includes('Waiting for an edit')) output += (await chunks.next()).value ?? assert.fail(output)
    return output
  }
  assert.match(await nextRun(), /2 passed, 0 failed/)
  edit('return n')
  assert.match(await nextRun(), /0 passed, 2 failed/)
  edit('return n * 0.5')
  assert.match(await nextRun(), /2 passed, 0 failed/)
})
