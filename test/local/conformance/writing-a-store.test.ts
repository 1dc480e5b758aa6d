/** Compiles and runs the example store of examples/recipes.md. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { section } from '../../support/repository/manual.js'
import { codeBlocks } from '../../support/repository/markdown.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const directory = mkdtempSync(join(tmpdir(), 'holdfast-adding-a-store-'))
after(() => rmSync(directory, { recursive: true, force: true }))

mkdirSync(join(directory, 'node_modules/@types'), { recursive: true })
symlinkSync(root, join(directory, 'node_modules/holdfast'))
for (const name of ['@types/node', 'undici-types']) {
  symlinkSync(join(root, 'node_modules', name), join(directory, 'node_modules', name))
}

const page = section('../examples/recipes', 'A store on an HTTP server')
const [store = '', suite = ''] = codeBlocks('examples/recipes.md', page)
  .filter(({ language }) => language === 'ts')
  .map(({ code }) => code)

/** Compiles both code blocks in strict mode in a new directory, and runs the second. */
function certify(name: string, storeText: string): { status: number | null; failed: string[]; output: string } {
  const project = join(directory, name)
  mkdirSync(project)
  writeFileSync(join(project, 'http-store.mts'), storeText)
  writeFileSync(join(project, 'http-store.test.mts'), suite)
  const compilerOptions = {
    target: 'ES2023',
    module: 'nodenext',
    lib: ['ES2023', 'ESNext.Disposable'],
    types: ['node'],
    strict: true,
    skipLibCheck: true,
    exactOptionalPropertyTypes: true,
    noUncheckedIndexedAccess: true,
    outDir: 'out',
  }
  writeFileSync(join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
  const tsc = join(root, 'node_modules/typescript/bin/tsc')
  const compiled = spawnSync(process.execPath, [tsc, '-p', project], { encoding: 'utf8' })
  assert.equal(compiled.stdout, '', 'the page must compile')

  // With this variable set, the child would report in the parent runner's binary protocol.
  const { NODE_TEST_CONTEXT: _, ...env } = process.env
  const args = ['--test-reporter=tap', join(project, 'out/http-store.test.mjs')]
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: project, env, encoding: 'utf8' })
  const failed = [...stdout.matchAll(/^not ok \d+ - (http: .*)$/gm)].map(([, test = '']) => test)
  return { status, failed, output: stdout + stderr }
}

test('the store on the page passes the suite on the page', () => {
  const { status, failed, output } = certify('right', store)
  assert.deepEqual(failed, [])
  assert.equal(status, 0, output)
  assert.ok(Number(/^# pass (\d+)$/m.exec(output)?.[1]) > 40, output)
})

test('control: the same store without its write condition does not', () => {
  const careless = store.replace('body: value, headers, signal', 'body: value, signal')
  assert.notEqual(careless, store)
  const { status, failed } = certify('careless', careless)
  assert.ok(
    failed.some((name) => name.startsWith('http: contention')),
    String(failed),
  )
  assert.notEqual(status, 0)
})
