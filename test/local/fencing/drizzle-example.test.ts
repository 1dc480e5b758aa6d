/** The guide's Drizzle example needs `skipLibCheck`, so the documentation tests do not cover it. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { example } from '../../support/repository/manual.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))

test("the guide's run function for Drizzle passes the type check", (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
  t.after(() => rmSync(directory, { recursive: true }))
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  writeFileSync(
    join(directory, 'example.mts'),
    `import type { NodePgDatabase } from 'drizzle-orm/node-postgres'
    import type { Lease } from ${JSON.stringify(join(root, 'dist/src/index.js'))}
    import { checkFence } from ${JSON.stringify(join(root, 'dist/src/fencing/index.js'))}
    declare const db: NodePgDatabase
    declare const lease: Lease
    ${example('guides/orms', 'Drizzle', 'ts')}`,
  )
  const tsc = join(root, 'node_modules/typescript/bin/tsc')
  const args = [tsc, '--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', 'example.mts']
  const { status, stdout } = spawnSync(process.execPath, args, { cwd: directory, encoding: 'utf8' })
  assert.equal(status, 0, stdout)
})
