/** Cases that need a mount or PID namespace. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { privileged } from '../../support/sqlite/hosts.js'

const cli = cliFixture()
const env = { NODE: process.execPath, MAIN }

test('as PID 1, run warns about zombies and still runs the command', privileged, async () => {
  const holdfast = [process.execPath, MAIN, 'run', '--quiet', 'k', '--', 'echo', 'ran']
  const { code, stdout, stderr } = await cli.spawn('unshare', ['--pid', '--fork', '--mount-proc', ...holdfast]).ended
  assert.deepEqual([code, stdout], [0, 'ran\n'])
  assert.match(stderr, /^holdfast: warning: .*zombies.*--init.*\[HOLDFAST_PID_1\]\n$/)
})

test('a lease file on a read-only mount gives exit 69', privileged, async () => {
  const line = 'mkdir ro && mount -t tmpfs -o ro none ro && exec "$NODE" "$MAIN" run --store sqlite:ro/k.db k -- true'
  const { code, stderr } = await cli.spawn('unshare', ['-m', 'sh', '-c', line], { env }).ended
  assert.equal(code, 69, stderr)
  assert.match(stderr, ONE_LINE)
  assert.match(stderr, /read-only|permission denied/)
})

test('a --json-log line truncated by a full disk does not corrupt later lines', privileged, async () => {
  const inside = [
    'mkdir small; mount -t tmpfs -o size=8k none small || exit 99',
    'head -c 4096 /dev/zero >small/filler; head -c 3999 /dev/zero | tr "\\0" x >small/log; echo >>small/log',
    '"$NODE" "$MAIN" run --json-log small/log k -- rm small/filler; echo "ended $?"; cat small/log',
  ].join('\n')
  const { stdout, stderr } = await cli.spawn('unshare', ['-m', 'sh', '-c', inside], { env }).ended
  assert.match(stdout, /^ended 0$/m)
  assert.match(stderr, ONE_LINE)
  assert.match(stderr, /could not write to --json-log small\/log \(a line was truncated by \d+ bytes\)/)
  const [cut, ...whole] = stdout.trimEnd().split('\n').slice(2)
  assert.match(cut ?? '', /^\{"time":.{70,}[^}]$/)
  const events = whole.map((line) => (JSON.parse(line) as { event: string }).event)
  assert.deepEqual(events.slice(-3), ['ended', 'released', 'outcome'])
})
