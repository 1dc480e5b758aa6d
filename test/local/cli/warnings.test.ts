import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'

const cli = cliFixture()
const nested = (namespace: string, ...args: string[]) =>
  cli.run(['run', '--namespace', namespace, 'a', '--', process.execPath, MAIN, ...args])

const ECHO = ['--', 'echo', 'ran']

test('a nested call without --namespace is refused, unless it has its own store', async () => {
  for (const args of [
    ['run', '--quiet', 'b', ...ECHO],
    ['revoke', 'b'],
  ]) {
    const { code, stdout, stderr } = await nested('my shop', ...args)
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, /--namespace default to keep the locks.*--namespace='my shop'/)
  }
  for (const [namespace, ...flags] of [['shop', '--store=sqlite:own.db'], ['default']]) {
    const { stdout, stderr } = await nested(namespace, 'run', ...flags, 'b', ...ECHO)
    assert.deepEqual([stdout, stderr], ['ran\n', ''])
  }
})

test('HOLDFAST_NAMESPACE is refused without --namespace, unless it names the default', async () => {
  const run = (HOLDFAST_NAMESPACE, ...args) => cli.run(args, { env: { HOLDFAST_NAMESPACE } })
  for (const args of [
    ['run', '--store=sqlite:own.db', '--once-per=1d', 'k', ...ECHO],
    ['pause', 'k'],
  ]) {
    const { code, stdout, stderr } = await run('staging', ...args)
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, /HOLDFAST_NAMESPACE is set.*--namespace default to keep the locks/)
  }
  assert.equal((await run('staging', 'cron', '--dry-run', 'k', '@daily')).code, 0)
  for (const [name, ...flags] of [['default'], [''], ['staging', '--namespace=default']]) {
    const { stdout, stderr } = await run(name, 'run', ...flags, 'k', ...ECHO)
    assert.deepEqual([stdout, stderr], ['ran\n', ''])
  }
})

test('a key that ends with CR or is a store URL needs a flag, unless the command only reads', async () => {
  for (const key of ['k\r', 'sqlite:leases.db', 'sqlite:/var/lib/leases', 'postgres://127.0.0.1:1/app']) {
    const { code, stdout, stderr } = await cli.run(['run', key, ...ECHO])
    assert.deepEqual([code, stdout], [64, ''], key)
    assert.match(stderr, /(carriage return|is a store URL).*pass --allow-unusual-names/)
  }
  assert.equal((await cli.run(['acquire', '--ttl=5m', '--allow-unusual-names', 'held\r'])).code, 0)
  assert.equal((await cli.run(['show', 'held\r'])).code, 0)
  for (const key of ['sqlite:vacuum', 'https://example.com/page', 'a\rb']) {
    const { stdout, stderr } = await cli.run(['run', key, ...ECHO])
    assert.deepEqual([stdout, stderr], ['ran\n', ''])
  }
})

test('the password of a URL that is refused as a key reaches neither the log nor the metrics', async () => {
  const files = ['--json-log=refused.log', '--metrics-file=refused.prom']
  const { code, stderr } = await cli.run(['run', ...files, 'redis://user:hunter2@127.0.0.1:1', ...ECHO])
  const log = readFileSync(join(cli.directory, 'refused.log'), 'utf8')
  assert.deepEqual([code, JSON.parse(log).outcome], [64, 'usage'])
  assert.doesNotMatch(stderr + log, /hunter2/)
  assert.equal(existsSync(join(cli.directory, 'refused.prom')), false)
})

test('nested ls and show warn on stderr and keep stdout valid', async () => {
  for (const [command, expected] of Object.entries({ ls: [], show: null })) {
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
