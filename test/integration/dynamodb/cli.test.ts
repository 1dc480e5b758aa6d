import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { dynamodbServer } from '../../support/servers/dynamodb.js'
import { until } from '../../support/waiting/until.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const server = await dynamodbServer()
const directory = mkdtempSync(join(tmpdir(), 'holdfast-without-sdk-'))
after(() => server.end().finally(() => rmSync(directory, { recursive: true })))
const cli = cliFixture()
const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => name.startsWith('AWS_'))),
  AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'false',
  HOLDFAST_STORE: server.url(),
}
const node = (...args: string[]) => spawnSync(process.execPath, args, { env, encoding: 'utf8' })

test("run, ls, show, revoke and doctor work without the SDK's own warnings", async () => {
  const holder = cli.start(['run', '--ttl', '15s', 'job', '--', 'sh', '-c', 'echo started; exec sleep 100'], { env })
  await holder.waitForOutput(/started/)
  const listed = await cli.run(['ls', '--json'], { env })
  const shown = await cli.run(['show', '--json', 'job'], { env })
  const doctor = await cli.run(['doctor'], { env })
  assert.equal(listed.stderr + shown.stderr + doctor.stderr, '')
  assert.equal(JSON.parse(listed.stdout)[0].fence, JSON.parse(shown.stdout).fence)
  assert.match(doctor.stdout, /^DynamoDB table holdfast at 127.*enable Time to Live/s)
  assert.equal((await cli.run(['revoke', 'job'], { env })).code, 0)
  assert.equal(await holder.exited, 76)
})

test('a missing region is named', async () => {
  const store = `dynamodb://holdfast?endpoint=${server.endpoint()}`
  const { code, stderr } = await cli.run(['ls'], { env: { ...env, AWS_REGION: undefined, HOLDFAST_STORE: store } })
  assert.equal(code, 69, stderr)
  assert.match(stderr, ONE_LINE)
  assert.match(stderr, /set AWS_REGION/)
})

test('elect names an unavailable store once', async () => {
  const HOLDFAST_STORE = `dynamodb://holdfast?endpoint=${server.endpoint(await freePort())}`
  const elect = cli.start(['elect', 'job', '--', 'true'], { env: { ...env, HOLDFAST_STORE } })
  const [line] = await elect.waitForOutput(/.*is unavailable.*still trying/)
  elect.process.kill()
  await elect.ended
  assert.equal(line.match(/DynamoDB table/g)?.length, 1, line)
})

test('doctor reports swapped keys, which the server accepts', async () => {
  await until('the table exists', () => server.createTable('sorted', 'pk', 'sk').then(() => true))
  const doctor = async (keys: string) =>
    (await cli.run(['doctor', '--store', `dynamodb://sorted?endpoint=${server.endpoint()}&${keys}`], { env })).stdout
  assert.match(await doctor('partition-key=sk&sort-key=pk'), /warning: .*swapped.*partition-key=pk&sort-key=sk/)
  const correct = await doctor('partition-key=pk&sort-key=sk')
  assert.match(correct, /findings:/)
  assert.doesNotMatch(correct, /swapped/)
})

test('the CLI does not contain the SDK, and gives its install command', () => {
  for (const path of ['package.json', 'dist/bundle'])
    cpSync(join(root, path), join(directory, path), { recursive: true })
  const { status, stderr } = node(join(directory, 'dist/bundle/cli/main.js'), 'ls')
  assert.equal(status, 69, stderr)
  assert.match(stderr, /npm install @aws-sdk\/client-dynamodb/)
})

test('a CommonJS application works, also as a bundle without node_modules', async () => {
  const contents = `
    const { DynamoDBClient } = require('@aws-sdk/client-dynamodb')
    const store = require('holdfast/dynamodb').dynamodbStore(new DynamoDBClient({}), { table: 'holdfast' })
    require('holdfast').createLeases(store, { ttlMs: 120000 }).run('bundled', () => console.log('ran'))`
  const outfile = join(directory, 'app.cjs')
  await build({ stdin: { contents, resolveDir: root }, bundle: true, platform: 'node', outfile })
  const unbundled = `require = module.constructor.createRequire(${JSON.stringify(`${root}/`)}); ${contents}`
  for (const args of [[outfile], ['--no-experimental-require-module', '-e', unbundled]]) {
    const { stdout, stderr } = node(...args)
    assert.equal(stdout, 'ran\n', stderr)
  }
})
