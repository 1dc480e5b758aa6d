/** Lints the Lua scripts as they are sent to Redis. A quorum sends the same scripts to its members. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { redisGuard } from '../../../src/fencing/redis.js'
import { GET_ALL, READ_AHEAD } from '../../../src/stores/redis/lua/reads.js'
import type { RestartCheck } from '../../../src/stores/redis/lua/restart-checks.js'
import { buildScript, SCRIPTS, type ScriptName } from '../../../src/stores/redis/lua/scripts.js'
import { needsCommands } from '../../support/cli/tmux.js'

const withLuacheck = needsCommands('luacheck')

const RESTART_CHECKS = Object.keys({ 'run-id': 0, record: 0, both: 0, none: 0 } satisfies Record<RestartCheck, 0>)

/** Every script starts with these locals, and uses only some of them. */
const SHARED_LOCALS = 'PUBLISH KEYS CHANNEL SENT_AT RESTART owners fences parameters read_lease'.split(' ')

/** Lua 5.1 as Redis provides it: without files, modules or the operating system, and with no writable global. */
const CONFIG = `
std = 'lua51'
not_globals = {
  'arg', 'debug', 'dofile', 'getfenv', 'io', 'loadfile', 'module', 'newproxy', 'os', 'package', 'print', 'require',
  'setfenv', '_G',
}
read_globals = {
  KEYS = { other_fields = true },
  ARGV = { other_fields = true },
  redis = { fields = { 'call', 'pcall', 'acl_check_cmd', 'sha1hex' } },
}
ignore = { ${SHARED_LOCALS.map((name) => `'211/${name}'`).join(', ')} }
`

/** Returns one line for each warning about the scripts, which are given by name. */
function luacheck(scripts: Record<string, string>) {
  const cwd = mkdtempSync(join(tmpdir(), 'holdfast-luacheck-'))
  try {
    writeFileSync(join(cwd, '.luacheckrc'), CONFIG)
    for (const [name, text] of Object.entries(scripts)) writeFileSync(join(cwd, name), text)
    const args = ['--formatter', 'plain', ...Object.keys(scripts)]
    const { status, stdout, stderr, error } = spawnSync('luacheck', args, { cwd, encoding: 'utf8' })
    const warnings = stdout?.split('\n').filter(Boolean) ?? []
    assert.equal(status, warnings.length > 0 ? 1 : 0, String(error ?? stderr + stdout))
    return warnings
  } finally {
    rmSync(cwd, { recursive: true })
  }
}

test("the store's scripts have no warnings", withLuacheck, () => {
  const scripts: Record<string, string> = { GET_ALL, READ_AHEAD }
  for (const name of Object.keys(SCRIPTS) as ScriptName[])
    for (const check of RESTART_CHECKS as RestartCheck[])
      for (const isSharded of [false, true])
        scripts[`${name}.${check}${isSharded ? '.sharded' : ''}`] = buildScript(
          name,
          check,
          'abc123',
          isSharded,
          31_000,
        ).text
  assert.deepEqual(luacheck(scripts), [])
})

test("the fencing guard's script has no warnings", withLuacheck, async () => {
  let guard = ''
  const client = {
    async eval(text: string) {
      guard = text
      return [1]
    },
  }
  await redisGuard(client).write({ key: 'report', fence: 1n }, ['SET', 'report', 'done'])
  assert.match(guard, /redis\.call/)
  assert.deepEqual(luacheck({ guard }), [])
})

test('a misspelt name, a missing `local` and a library that Redis lacks are reported', withLuacheck, () => {
  const { text } = buildScript('renew', 'none', '', false, 0)
  const warnings = luacheck({
    variable: text.replace('held_fence ~=', 'held_fense ~='),
    field: text.replace('redis.pcall', 'redis.pcal'),
    global: text.replace('local all_equal', 'all_equal'),
    library: 'return os.time()',
    newer: 'return table.unpack(ARGV)',
  }).join('\n')
  assert.match(warnings, /^variable:.* undefined variable 'held_fense'/m)
  assert.match(warnings, /^field:.* undefined field 'pcal'/m)
  assert.match(warnings, /^global:.* global variable 'all_equal'/m)
  assert.match(warnings, /^library:.* undefined variable 'os'/m)
  assert.match(warnings, /^newer:.* undefined field 'unpack'/m)
})
