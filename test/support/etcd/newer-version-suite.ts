/** Runs tests on etcd 3.5. */
import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { installEtcd35 } from './newer-version.js'

const TESTS = fileURLToPath(new URL('../../integration/etcd', import.meta.url))

export function describeOnEtcd35(concurrency: number, defineTests: () => void): void {
  const bin = installEtcd35()
  if (bin) process.env.PATH = `${bin}${delimiter}${process.env.PATH}`
  describe('etcd 3.5', { skip: !bin && "needs Debian's archive among the sources of apt", concurrency }, () => {
    test('server version', () => assert.match(execFileSync('etcd', ['--version'], { encoding: 'utf8' }), /: 3\.5\./))
    defineTests()
  })
}

/** Runs each selected file of `integration/etcd` as one test. */
export function testIntegrationFiles(isSelected: (path: string) => boolean): void {
  for (const file of readdirSync(TESTS).filter((name) => name.endsWith('.test.js'))) {
    const path = `integration/etcd/${file}`
    if (!isSelected(path)) continue
    test(path, async () => {
      // With this variable, the file would report to a parent runner in a binary format.
      const env = { ...process.env, NODE_TEST_CONTEXT: undefined }
      const args = ['--test-reporter=tap', join(TESTS, file)]
      const { stdout } = await promisify(execFile)(process.execPath, args, { env }).catch((error) =>
        assert.fail(`${error.stdout}${error.stderr}`),
      )
      assert.match(stdout, /^# pass [1-9]/m)
    })
  }
}
