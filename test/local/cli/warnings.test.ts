import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'

const cli = cliFixture()
const nested = (namespace: string, ...args: string[]) =>
  cli.run(['run', '--namespace', namespace, 'a', '--', process.execPath, MAIN, ...args])

test('a nested run keeps the default namespace and warns, also with --quiet and in the JSON log', async () => {
  const { code, stderr } = await nested('my shop', 'run', '-n', '--quiet', '--json-log', 'log', 'a', '--', 'true')
  assert.equal(code, 0)
  assert.match(stderr, /--namespace='my shop' or --namespace=default/)
  const [first = ''] = readFileSync(join(cli.directory, 'log'), 'utf8').split('\n')
  const logged = JSON.parse(first) as Record<string, string>
  assert.deepEqual([logged.event, logged.code, logged.namespace], ['warning', 'HOLDFAST_NESTED_NAMESPACE', 'default'])
  assert.equal(stderr, `holdfast: warning: ${logged.message} [${logged.code}]\n`)
})

test('nested ls, show and revoke warn on stderr and keep stdout valid', async () => {
  for (const [command, expected] of Object.entries({ ls: [], show: null, revoke: { key: 'a', outcome: 'absent' } })) {
    const { stdout, stderr } = await nested('shop', command, '--json', 'a')
    assert.deepEqual(JSON.parse(stdout), expected)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /--namespace=shop/)
  }
})

test('a nested call with an explicit namespace does not warn', async () => {
  const { code, stderr } = await nested('shop', 'run', '--namespace=default', 'b', '--', 'true')
  assert.deepEqual([code, stderr], [0, ''])
})

test('white space or quotes around the namespace need a flag, unless the command only reads', async () => {
  const command = ['--', process.execPath, '-v']
  const run = (namespace: string, [name, ...args]: string[]) => cli.run([name, '--namespace', namespace, ...args])
  for (const [namespace, args] of [
    ['shop\r', ['run', 'k', ...command]],
    ['"shop"', ['acquire', '--ttl=10s', 'k']],
    ['shop ', ['elect', 'k', ...command]],
    ['shop ', ['cron', 'k', '@daily', ...command]],
    ['shop ', ['cron', '--dry-run', 'k', '@daily']],
    ['shop ', ['pause', 'k']],
  ]) {
    const { code, stderr } = await run(namespace, args)
    assert.equal(code, 64, stderr)
    assert.match(stderr, /pass --allow-unusual-names\. A corrected namespace has separate locks/)
  }
  for (const args of [['ls'], ['jobs'], ['run', '--allow-unusual-names', 'k', ...command]]) {
    const { code, stderr } = await run('shop ', args)
    assert.deepEqual([code, stderr.match(/HOLDFAST_\w+\]/)], [0, null], stderr)
  }
})
