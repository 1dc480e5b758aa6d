/** Checks that the benchmarks run and count handoffs correctly. Asserts no timings. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import type { Acquisition } from '../../../bench/jobs/contend.js'
import type { HeldLease } from '../../../bench/jobs/occupy.js'
import { summarizeHandoffs } from '../../../bench/support/handoffs.js'
import { summarizeHeld } from '../../../bench/support/held-leases.js'

const bench = (...args: string[]) =>
  spawnSync(process.execPath, [fileURLToPath(new URL('../../../scripts/bench.js', import.meta.url)), ...args], {
    encoding: 'utf8',
    timeout: 60_000,
  })

describe('npm run bench', () => {
  test('prints a table with numbers above 0', () => {
    const { status, stdout, stderr } = bench('redis-uncontended', '--quick', '--only', 'raw,holdfast', '--conc', '16')
    assert.equal(status, 0, stderr)
    const cells = /^\| raw ioredis +\|(.*)\|$/m
      .exec(stdout)?.[1]
      ?.split('|')
      .map((cell) => Number(cell.replace(',', '')))
    assert.equal(cells?.length, 7, stdout)
    assert.ok(
      cells.every((cell) => cell > 0),
      stdout,
    )
  })
  test('counts the round trips of each(), and reads items from both sources', () => {
    const peers = bench('batch-peers', '--items', '100', '--only', 'each-pg')
    assert.equal(peers.status, 0, peers.stderr)
    assert.match(peers.stdout, /^\| `each\(\)`, `pg` +\| +1 \| +[\d.]+ \| +3\.\d \| +\d+ \|$/m)
    const sources = bench('batch-sources', '--items', '1000')
    assert.equal(sources.status, 0, sources.stderr)
    assert.equal(sources.stdout.match(/^\| 1,000 /gm)?.length, 2, sources.stdout)
  })
  test('lists its measurements, and refuses a name or an option that it does not know', () => {
    assert.match(bench('--help').stdout, /^redis +\S.*\n(?:.*\n)*redis-faults /m)
    assert.equal(bench('no-such-bench').status, 64)
    assert.match(bench('--no-such-option').stderr, /--no-such-option/)
    assert.match(bench('redis', '--only', 'nobody').stderr, /--only must name some of raw, /)
  })
})

describe('turns of waiters', () => {
  const turn = (waiter: string, requested: number, held: number, freed: number): Acquisition => ({
    waiter,
    requested,
    held,
    freed,
  })
  const all = [
    turn('a', 0, 100, 105),
    turn('b', 90, 107, 112),
    // The same waiter again: no hand-over.
    turn('b', 130, 140, 145),
    turn('c', 120, 149, 154),
    // Got it after the end, and has waited all the while.
    turn('d', 110, Number.MAX_VALUE, 300),
    // Before the beginning.
    turn('a', 0, 50, 55),
  ]
  test('are counted between two moments', () => {
    assert.deepEqual(summarizeHandoffs(all, 4, 100, 200), {
      perSecond: 40,
      gapP50Ms: 4,
      gapP99Ms: 4,
      longestWaitMs: 100,
      most: 2,
      fewest: 0,
      starved: 1,
      overlaps: 0,
      acquisitions: 4,
    })
  })
  test('control: two that hold at once are noticed', () => {
    assert.equal(summarizeHandoffs([...all, turn('e', 100, 110, 115)], 5, 100, 200).overlaps, 1)
  })
})

describe('leases that are held', () => {
  const lease = (waiter: string, requested: number, held: number, freed: number): HeldLease => ({
    waiter,
    requested,
    held,
    freed,
    released: freed + 10,
  })
  const inTurn = [lease('a', 0, 10, 110), lease('b', 0, 140, 240)]
  const together = [lease('a', 0, 10, 90), lease('b', 50, 60, 240)]
  const expected = { callers: 2, holdMs: 100, isOneKey: true }
  test('have one rate on a busy key, and the sum of the rates of the callers on separate keys', () => {
    assert.deepEqual(summarizeHeld(inTurn, expected), { perSecond: 8, longestWaitMs: 140 })
    assert.deepEqual(summarizeHeld(together, { ...expected, isOneKey: false }), { perSecond: 15, longestWaitMs: 10 })
  })
  test('fail the run if two callers hold one key at once', () => {
    assert.throws(() => summarizeHeld(together, expected), /held the key at once/)
  })
  test('fail the run if a caller got none, or if the work was cut short or never ran', () => {
    assert.throws(() => summarizeHeld(inTurn, { ...expected, callers: 3 }), /only 2 of 3 callers/)
    for (const unfinished of [lease('a', 300, 310, 320), lease('a', 300, Number.NaN, Number.NaN)])
      assert.throws(() => summarizeHeld([...inTurn, unfinished], expected), /before its work was done/)
  })
})
