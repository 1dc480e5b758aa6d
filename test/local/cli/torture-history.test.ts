/** Checks a run as an outsider would: from the exported file and the manual's two models, with no code of ours. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'
import { NOT_ON_WINDOWS } from '../../support/host/platform.js'

const cli = cliFixture()

function lostUpdates(operations, resource) {
  const accesses = operations.filter((each) => each.resource === resource && each.type === 'ok')
  const [current, read] = [new Map(), new Map()]
  let lost = 0
  for (const { f, process, key, value } of accesses.toSorted((a, b) => a.return - b.return)) {
    const expected = current.get(key) ?? 0
    if (f === 'read') assert.equal(value, expected, 'a read returns the latest write')
    if (f === 'read') read.set(process, value)
    else if (read.get(process) !== expected) lost++
    if (f === 'write') current.set(key, value)
  }
  return lost
}

function mutexViolations(operations) {
  const succeeded = operations.filter(({ type, f }) => type === 'ok' || f === 'release')
  const grants = succeeded.filter(({ f }) => f === 'acquire').toSorted((a, b) => a.return - b.return)
  const leases = grants.map(({ lease, key, token, shared, return: from }) => {
    const own = succeeded.filter((each) => each.lease === lease)
    const deadline = Math.max(...own.map((each) => each.deadline ?? 0))
    const until = Math.min(deadline, own.find(({ f }) => f === 'release').call)
    return { key, token: shared ? null : BigInt(token), shared, from, until }
  })
  const valid = leases.filter(({ from, until }) => from < until)
  const overlap = (earlier, later) => earlier.until > later.from && !(earlier.shared && later.shared)
  const tokenFalls = (earlier, later) => !earlier.shared && !later.shared && earlier.token >= later.token
  return valid.filter((lease, index) =>
    valid.slice(0, index).some((each) => each.key === lease.key && (overlap(each, lease) || tokenFalls(each, lease))),
  )
}

async function exportHistory(flags: string) {
  const args = `torture --launch sqlite --seed 1 ${flags} --json --history history.jsonl`.split(' ')
  const { code, stdout, stderr } = await cli.run(args)
  assert.equal(code, 0, stdout + stderr)
  const lines = readFileSync(join(cli.directory, 'history.jsonl'), 'utf8').trimEnd().split('\n')
  return lines.map((line) => JSON.parse(line))
}

test('the exported history shows lost updates only on the unfenced resource', NOT_ON_WINDOWS, async () => {
  const operations = await exportHistory('--cycles 4 --workloads lease,semaphore --faults pause-holder,kill-holder')

  assert.ok(lostUpdates(operations, 'unfenced') > 0)
  assert.equal(lostUpdates(operations, 'fenced'), 0)
  assert.deepEqual(mutexViolations(operations), [])

  const kinds = new Set(operations.map(({ f, type }) => `${f} ${type}`))
  const expected = ['acquire ok', 'renew ok', 'release ok', 'release info', 'read ok', 'write ok', 'write fail']
  for (const kind of [...expected, 'fault info']) assert.ok(kinds.has(kind), kind)
  for (const each of operations) assert.ok(each.return === null || each.call <= each.return, JSON.stringify(each))

  // The checker must notice a holder that relies on its lease for too long, and a token that falls.
  const altered = (f, change) => operations.map((each) => (each.f === f ? { ...each, ...change } : each))
  assert.notDeepEqual(mutexViolations(altered('release', { call: Number.POSITIVE_INFINITY })), [])
  const reversed = operations.map((each) => ({ ...each, token: each.token && `-${each.token}` }))
  assert.notDeepEqual(mutexViolations(reversed), [])
})

test("each lease in the exported history has its own number, also a reader's", NOT_ON_WINDOWS, async () => {
  const operations = await exportHistory('--cycles 4 --workloads read-write --faults pause-holder,kill-holder')
  const grants = operations.filter(({ f, type }) => f === 'acquire' && type === 'ok')
  assert.ok(grants.filter(({ shared }) => shared).length > 3, 'a worker has read more than once')
  const byNumber = new Map(grants.map((grant) => [grant.lease, grant]))
  assert.equal(byNumber.size, grants.length)
  const identity = ({ process, key, token, shared }) => ({ process, key, token, shared })
  for (const each of operations.filter(({ f }) => ['renew', 'release', 'read', 'write'].includes(f)))
    assert.deepEqual(identity(each), identity(byNumber.get(each.lease)))
  assert.deepEqual(mutexViolations(operations), [])

  // The checker must notice a reader that stays while a writer holds the key.
  const forever = { call: Number.POSITIVE_INFINITY }
  const lingering = operations.map((each) => (each.shared && each.f === 'release' ? { ...each, ...forever } : each))
  assert.notDeepEqual(mutexViolations(lingering), [])
})

test('a history that cannot be written is refused before the run', NOT_ON_WINDOWS, async () => {
  for (const [files, message] of [
    ['--history missing/history.jsonl', /cannot write the history to "missing\/history.jsonl"/],
    ['--history out --report ./out', /need different files/],
  ]) {
    const { code, stderr } = await cli.run(['torture', '--launch', 'sqlite', ...files.split(' ')])
    assert.equal(code, 64)
    assert.match(stderr, message)
  }
})
