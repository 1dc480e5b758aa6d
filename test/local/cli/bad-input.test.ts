/** Mistaken and unusual arguments: the output must be safe to display, and must name the remedy. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'

const cli = cliFixture()
const read = (name: string) => readFileSync(join(cli.directory, name), 'utf8')
const STORE = 'redis://usr:S3CRET@127.0.0.1:1'

describe('a misplaced URL does not reveal its password', { concurrency: 2 }, () => {
  for (const [args, code, message] of [
    [[`--store=${STORE}`, 'ls'], 64, /options come after the command/],
    [['help', STORE], 64, /unknown command/],
    [['ls', '--store redis://usr:S3CRET=@127.0.0.1:1'], 64, /unknown option/],
    [['torture', '--launch', STORE], 64, /--launch/],
    [['ls', STORE], 0, /put --store before its URL/],
    [['ls', '--json', STORE], 0, /put --store before its URL/],
    [['doctor', STORE], 64, /put --store before its URL/],
    [['run', STORE, '--', 'true'], 64, /put --store before its URL/],
    [['show', "redis://usr:S3CRET 'S3CRET@127.0.0.1:1"], 1, /put --store before its URL/],
  ] as const)
    test(args.join(' '), async () => {
      const result = await cli.run(args)
      assert.equal(result.code, code, result.stderr)
      assert.match(result.stderr, message)
      assert.doesNotMatch(result.stdout + result.stderr, /S3CRET/)
    })
})

test('JSON escapes terminal controls and parses to the same names', async () => {
  const name = 'a\x9b\u202e\u2028\x7f'
  await cli.run(['acquire', '--label', name, '--ttl', '5m', name])
  await cli.run(['run', '-n', '--json-log', 'log', name, '--', 'true'])
  const [ls, leader] = await Promise.all([cli.run(['ls', '--json', 'a']), cli.run(['leader', '--json', name])])
  const log = read('log').split('\n')[0] ?? ''
  assert.doesNotMatch(ls.stdout + leader.stdout + log, /[^\n -~]/)
  const names = [JSON.parse(ls.stdout)[0].key, JSON.parse(leader.stdout).label, JSON.parse(log).key]
  assert.deepEqual(names, [name, name, name])
})

test('a key that ends in CR, once it is confirmed, keeps its metrics', async () => {
  const args = [
    'run',
    '--metrics-file',
    'm.prom',
    '--namespace=ns\r',
    '--allow-unusual-names',
    'k\u2028\r',
    '--',
    'true',
  ]
  await cli.run(args)
  const { code, stderr } = await cli.run(args)
  assert.deepEqual([code, stderr], [0, ''])
  assert.match(read('m.prom'), /holdfast_runs_total\{[^\n]*\} 2\n/)
})

test('show ignores HOLDFAST_NAMESPACE with a warning, and names the namespace', async () => {
  const env = { HOLDFAST_NAMESPACE: 'billing' }
  const [ignored, explicit] = await Promise.all([
    cli.run(['show', 'report'], { env }),
    cli.run(['show', '--namespace', 'billing', 'report'], { env }),
  ])
  assert.match(ignored.stderr, /--namespace=billing .*\[HOLDFAST_NAMESPACE_IGNORED\]\n.*is free in namespace "default"/)
  assert.match(explicit.stderr, /^holdfast: "report" is free in namespace "billing" [^\n]*\n$/)
})

test('a script with CRLF line endings is named as such', async () => {
  writeFileSync(join(cli.directory, 'c.sh'), '#!/bin/sh\r\necho hi\r\n', { mode: 0o755 })
  const { code, stderr } = await cli.run(['run', 'crlf', '--', './c.sh'])
  assert.equal(code, 127)
  assert.match(stderr, /\.\/c\.sh has CRLF line endings/)
})

test('-v suggests --version', async () => {
  assert.match((await cli.run(['-v'])).stderr, /did you mean --version\?/)
})

test('ls explains that a prefix is not a pattern', async () => {
  assert.match((await cli.run(['ls', 'rep*'])).stderr, /omit the \*/)
})

test('bash completes only keys that it can name exactly', async () => {
  await Promise.all(['nl\nx', 'nl\\ny'].map((key) => cli.run(['acquire', '--ttl', '5m', key])))
  const script = `holdfast() { "$NODE" "$MAIN" "$@"; }; eval "$(holdfast completion bash)"
    COMP_WORDS=(holdfast show nl) COMP_CWORD=2 COMP_LINE='holdfast show nl' COMP_POINT=16
    _holdfast; eval "printf '%s\\n' \${COMPREPLY[*]}"`
  const { stdout } = await cli.spawn('bash', ['-c', script], { env: { NODE: process.execPath, MAIN } }).ended
  assert.equal(stdout, 'nl\\ny\n')
})
