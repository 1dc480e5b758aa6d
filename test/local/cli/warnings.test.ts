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

test('a slip in the namespace gets one warning, and a carriage return keeps its own code', async () => {
  for (const [namespace, codes] of Object.entries({
    shop: null,
    'shop\r': ['HOLDFAST_CARRIAGE_RETURN'],
    'shop ': ['HOLDFAST_SUSPICIOUS_NAMESPACE'],
  }))
    for (const [command, ...args] of [['ls'], ['run', 'k', '--', process.execPath, '-v']]) {
      const { code, stderr } = await cli.run([command, '--namespace', namespace, ...args])
      assert.deepEqual([code, stderr.match(/(?<=\[)HOLDFAST_\w+/g)], [0, codes])
    }
})
