/** Data passes through a command unchanged. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { STREAM } from '../../support/cli/stream.js'

const cli = cliFixture()
const MB = 1_000_000
const node = process.execPath
const under = (command: string) => `${node} ${MAIN} run k -- ${command}`
const through = (bytes: number, command: string) =>
  cli.spawn('sh', ['-c', `${node} ${STREAM} write ${bytes} | ${command} | ${node} ${STREAM} check ${bytes}`]).ended

test('20 MB through stdin and stdout of the command arrive unchanged', async () => {
  const { code, stdout, stderr } = await through(20 * MB, under(`${node} ${STREAM} copy report`))
  assert.deepEqual([code, stdout, stderr], [0, '20000000 bytes unchanged\n', ''])
})

for (const [what, command, message] of [
  ['a byte lost in the middle', "sh -c 'head -c 5000000; head -c 1 >/dev/null; cat'", 'differs after \\d+ bytes'],
  ['a byte lost at the end', `head -c ${10 * MB - 1}`, 'ended after 9999999 of 10000000 bytes'],
  ['an extra byte', "sh -c 'cat; echo'", 'extra data after 10000000 bytes'],
] as const) {
  test(`control: ${what} is noticed`, async () => {
    const { code, stdout, stderr } = await through(10 * MB, command)
    assert.deepEqual([code, stdout], [1, ''])
    assert.match(stderr, new RegExp(message))
  })
}
