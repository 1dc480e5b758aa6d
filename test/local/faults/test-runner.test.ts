import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import type { FileResult } from '../../../scripts/test/run-file.js'
import { drawStalls, type Stall } from '../../../scripts/test/stalls.js'

/** Uses another process, because `node:test` refuses to run files from within a test. */
async function runSource(t: TestContext, source: string, stalls: Stall[] = [], options = {}): Promise<FileResult> {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'holdfast-runner-')))
  t.after(() => rmSync(directory, { recursive: true }))
  writeFileSync(join(directory, 'a.mjs'), `import { describe, test } from 'node:test'\n${source}`)
  writeFileSync(
    join(directory, 'run.mjs'),
    `import { runFile } from ${JSON.stringify(import.meta.resolve('../../../scripts/test/run-file.js'))}
    console.log(JSON.stringify(await runFile('a.mjs', { ...${JSON.stringify(options)},
      stalls: ${JSON.stringify(stalls)}.values() })))`,
  )
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined }
  return JSON.parse((await promisify(execFile)(process.execPath, ['run.mjs'], { cwd: directory, env })).stdout)
}

test('a failure names its parents, also among concurrent suites', async (t) => {
  const { failures } = await runSource(
    t,
    `describe('stores', { concurrency: true }, () => {
      for (const [store, ms] of [['slow', 50], ['fast', 0]])
        describe(store, () => test('revocation', () => new Promise((_, fail) => setTimeout(fail, ms, store))))
    })`,
  )
  assert.deepEqual(failures, [
    "FAIL a.mjs: stores > slow > revocation\n'slow'",
    "FAIL a.mjs: stores > fast > revocation\n'fast'",
  ])
})

test('a file that fails after its last test has ended shows the error', async (t) => {
  const { passed, failures } = await runSource(
    t,
    `test('leaves a call running', () => void new Promise((_, fail) => setTimeout(fail, 50, new Error('too late'))))`,
  )
  assert.deepEqual([passed, failures.length], [1, 1])
  assert.match(failures[0], /exited with 1.*"leaves a call running".*Error: too late/s)
})

test('a file that keeps running after a failure is ended', async (t) => {
  const source = `test('is slow', () => new Promise((resolve) => setTimeout(resolve, 300)))
    test('skips its cleanup', () => {
      setTimeout(() => {}, 30_000)
      throw new Error('broken')
    })`
  const { passed, failures } = await runSource(t, source, [], { afterFailureMs: 100 })
  assert.equal(passed, 1)
  assert.match(failures.join(), /skips its cleanup.*broken.*no test finished for 100 ms/s)
})

test('a stall freezes the process, which then continues', { skip: process.platform === 'win32' }, async (t) => {
  const { passed, failures } = await runSource(
    t,
    `test('sees a pause', () => {
      for (let last = performance.now(), now = last; now - last < 200; last = now, now = performance.now())
        if (now > 20_000) throw new Error('never frozen')
    })`,
    Array.from({ length: 100 }, () => ({ afterMs: 200, forMs: 250 })),
  )
  assert.deepEqual({ passed, failures }, { passed: 1, failures: [] })
})

test('stalls last one to two seconds, and depend only on the seed and the file', () => {
  const draw = (seed: number, file: string) => {
    const stalls = drawStalls(seed, file)
    return Array.from({ length: 50 }, () => stalls.next().value)
  }
  assert.ok(draw(1, 'a').every(({ forMs }) => forMs >= 1_000 && forMs <= 2_000))
  assert.deepEqual(draw(1, 'a'), draw(1, 'a'))
  assert.notDeepEqual(draw(1, 'a'), draw(2, 'a'))
  assert.notDeepEqual(draw(1, 'a'), draw(1, 'b'))
})
