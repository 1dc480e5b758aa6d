import assert from 'node:assert/strict'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { cliFixture } from '../../support/cli/fixture.js'
import { openRaw } from '../../support/sqlite/raw.js'

const HOLDER = fileURLToPath(new URL('./idle-holder.js', import.meta.url))
const cli = cliFixture()

function lock(path: string, t: TestContext): void {
  const database = openRaw(path)
  t.after(() => database.close())
  database.exec('BEGIN IMMEDIATE')
}

function remove(path: string): void {
  for (const suffix of ['', '-wal', '-shm']) rmSync(path + suffix, { force: true })
}

function replace(path: string): void {
  remove(path)
  writeFileSync(path, 'not a database '.repeat(500))
}

describe('an idle process that holds leases exits', { concurrency: true, timeout: 40_000 }, () => {
  for (const [what, fault, output] of [
    ['locked, before its leases expire', lock, /valid 20/],
    ['deleted', remove, /valid \d/],
    ['replaced', replace, /valid \d/],
  ] as const) {
    test(`when the file is ${what}`, async (t) => {
      const path = join(cli.directory, `${fault.name}.db`)
      const holder = cli.spawn(process.execPath, [HOLDER, path], { stdin: 'open' })
      await holder.waitForOutput(/ready/)
      fault(path, t)
      holder.process.stdin?.end()
      const { code, stdout, stderr } = await holder.ended
      assert.equal(code, 0, stderr)
      assert.match(stdout, output)
    })
  }
})
