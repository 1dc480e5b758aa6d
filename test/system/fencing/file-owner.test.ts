import assert from 'node:assert/strict'
import { chmodSync, chownSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileGuard } from '../../../src/fencing/index.js'
import { openDatabase } from '../../support/sqlite/database.js'

const NEEDS_ROOT = { skip: process.getuid?.() !== 0 && !process.env.CI && 'needs root' }
const [SERVICE, GROUP, OTHER] = [61_001, 61_002, 61_003]

for (const [title, writer, groups, mode, expected] of [
  ['root keeps the owner, the group and the mode', 0, [], 0o640, [SERVICE, GROUP]],
  ['root keeps the bits that a change of owner clears', 0, [], 0o6750, [SERVICE, GROUP]],
  ['a member of the group keeps the group', OTHER, [GROUP], 0o660, [OTHER, GROUP]],
  ['any other user still replaces the file', OTHER, [], 0o666, [OTHER, OTHER]],
])
  test(`fileGuard: ${title}`, NEEDS_ROOT, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
    const path = join(directory, 'settings')
    const guard = fileGuard(openDatabase(), path)
    chmodSync(directory, 0o777)
    writeFileSync(path, 'old')
    chownSync(path, SERVICE, GROUP)
    chmodSync(path, mode)
    t.after(() => {
      process.seteuid(0)
      process.setegid(0)
      rmSync(directory, { recursive: true })
    })
    process.setgroups(groups)
    process.setegid(writer)
    process.seteuid(writer)
    await guard.write({ key: 'job', fence: 1n }, 'new')
    const stats = statSync(path)
    assert.deepEqual(
      [stats.uid, stats.gid, stats.mode & 0o7777, readFileSync(path, 'utf8')],
      [...expected, mode, 'new'],
    )
  })
