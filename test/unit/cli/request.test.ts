import assert from 'node:assert/strict'
import test from 'node:test'
import { parse } from '../../../src/cli/parser/args.js'
import { parseRequest } from '../../../src/cli/run/request.js'
import { RUN } from '../../../src/cli/specs/run.js'

const request = (flags: string) => parseRequest(parse(RUN, `--store redis://127.0.0.1 ${flags} k -- true`.split(' ')))

test("flock's flags set the wait", () => {
  const cases = {
    '-w 10': 10_000,
    '-qw10': 10_000,
    '-w .5': 500,
    '--timeout=1.5': 1_500,
    '-w 2m': 120_000,
    '-w 0': 0,
    '--wait 0': 0,
    '--nonblock': 0,
    '-n --nonblock': 0,
  }
  for (const [flags, waitMs] of Object.entries(cases)) assert.equal(request(flags).waitMs, waitMs, flags)
  assert.ok(request('-q').quiet)
  for (const flags of ['-w 1 -n', '-w 1 --wait 1s', '--nonblock --wait 1s'])
    assert.throws(() => request(flags), /cannot be used together/)
  for (const flags of ['-w soon', '--timeout=', '--timeout=-1', '--wait 30'])
    assert.throws(() => request(flags), /must be a duration/)
})

test('-c passes one argument to the shell', () => {
  for (const argv of [
    ['k', '-c', 'a | b'],
    ['--command=a | b', 'k'],
    ['-c', 'a | b', '--', '-k'],
  ])
    assert.deepEqual(parse(RUN, argv).command, ['/bin/sh', '-c', 'a | b'])
  assert.throws(() => parse(RUN, ['k', '-c', 'echo', 'hi']), /as one argument/)
  assert.throws(() => parse(RUN, ['k', '-c', 'date', '--', 'date']), /as one argument/)
  assert.throws(() => parse(RUN, ['k', '-c', '']), /is empty/)
  assert.throws(() => parse(RUN, ['k', 'sh', '-c', 'date']), /missing --/)
})

test('--fence-floor takes an exact integer', () => {
  assert.equal(request('--fence-floor 9007199254740993').fenceFloor, 9007199254740993n)
  for (const text of ['', '-1', '1.5', '0x10', `${2n ** 62n + 1n}`])
    assert.throws(() => request(`--fence-floor=${text}`), /--fence-floor must be an integer from 0/)
})
