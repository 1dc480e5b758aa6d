import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import test from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'

const cli = cliFixture()
const TEXT = "allowEviction 5000 ms maxTtlMs 30000 inspect(key) fencing: 'none'"

test('the CLI prints keys and paths in library errors unchanged', async () => {
  const { stderr } = await cli.run(['run', '--store', 'sqlite:allowEviction/x.db', TEXT, '--', 'true'])
  assert.ok(stderr.includes(`"${TEXT}"`), stderr)
  assert.ok(stderr.includes('allowEviction/x.db'), stderr)
})

test('the CLI prints rejected values in usage errors unchanged', async (t) => {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const { code, stderr } = await cli.run(['ls', '--store', `redis://127.0.0.1:${port}?prefix=label%7BttlMs`])
  assert.equal(code, 64)
  assert.ok(stderr.includes('"label{ttlMs"'), stderr)
})

test('library validation errors name the flag in the CLI', async () => {
  const { code, stderr } = await cli.run(['run', '--label', 'x'.repeat(256), 'k', '--', 'true'])
  assert.equal(code, 64)
  assert.match(stderr, /--label/)
})
