/** Copies of a history disagree if a quorum's member lags, or if the store has lost what a scheduler remembers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { permutations } from '../../support/checks/combinations.js'

const NOW = 50
const SILENT_MS = 300_000
const OWNER = { history: 1, namespace: 'default', key: 'job' }
const EMPTY = { ...OWNER, retainMs: 0, cleared: 0, floor: 0, schedules: [], attempts: [], runs: [] }

const toValue = (copy) => JSON.stringify({ ...EMPTY, ...copy })
const read = (...copies) => new HistoryRecord('job', copies.map(toValue))
const stored = (record: HistoryRecord) => withSortedAttempts(JSON.parse(record.encode('default', NOW)))
const withSortedAttempts = (copy) => ({ ...copy, attempts: copy.attempts.toSorted(([a], [b]) => a - b) })

const orderOf = ({ order }) => order
const revisionOf = ({ order, revised = order }) => revised
const descending = (items, rank) => items.toSorted((a, b) => rank(b) - rank(a))

function winners(items, identify, rank) {
  const seen = new Set()
  return descending(items, rank).filter((item) => !seen.has(identify(item)) && seen.add(identify(item)))
}

/** The table of fields in `docs/internals/formats.md`. */
function expectedMerge(...copies) {
  const all = (field: string) => copies.flatMap((copy) => copy[field] ?? [])
  const greatest = (field: string) => Math.max(0, ...all(field))
  const cleared = greatest('cleared')
  const kept = (field: string) => descending(all(field), orderOf).filter(({ order }) => order > cleared)
  const revisions = winners(kept('runs'), (run) => `${run.digest ?? run.slot} ${run.attempt}`, revisionOf)
  const runs = descending(revisions, orderOf)
  const dropped = runs.slice(10).map(({ slot, order }) => (typeof slot === 'number' ? slot : order + 1))
  const [active, ...others] = winners(kept('schedules'), ({ cron, timeZone }) => cron + timeZone, orderOf)
  const attempts = new Map(all('attempts').sort(([, a], [, b]) => a - b))
  const value = toValue({
    retainMs: greatest('retainMs'),
    cleared,
    floor: Math.max(greatest('floor'), ...dropped),
    archived: greatest('archived') || undefined,
    success: kept('success')[0],
    plan: kept('plan')[0],
    schedules: active ? [active, ...others.filter(({ due }) => active.order - due < SILENT_MS).slice(0, 3)] : [],
    attempts: descending([...attempts], ([time]) => -Math.abs(time - NOW)).slice(0, 8),
    runs: runs.slice(0, 10),
  })
  return withSortedAttempts(JSON.parse(value))
}

/** Returns the changes of a job's life. Its times are unrelated to their order, as if every clock were wrong. */
function drawChanges(random: SeededRandom, length: number) {
  const some = () => 1 + random.below(100)
  const starts = []
  const start = (order: number) => {
    const name = random.pick([{ slot: some() }, { slot: `slot ${some()}` }, { slot: 'long…', digest: `d${some()}` }])
    const { slot, digest } = starts.length > 0 && random.chance(0.2) ? random.pick(starts) : name
    const attempt = 1 + starts.filter((each) => each.slot === slot && each.digest === digest).length
    const run = { slot, digest, attempt, order, outcome: 'running', startedAt: some(), fence: `${order}`, label: 'web' }
    starts.push(run)
    return { runs: [run] }
  }
  const end = (revised: number) => {
    const outcome = random.pick(['succeeded', 'failed', 'lost'])
    return { runs: [{ ...random.pick(starts), revised, outcome, endedAt: some(), retry: [3, some()] }] }
  }
  const register = (order: number) => {
    const calendar = { cron: `${random.below(3)} * * * *`, timeZone: random.pick(['UTC', 'Asia/Tokyo']) }
    const due = random.chance(0.3) ? order - SILENT_MS + random.pick([0, 1, 5]) : some()
    const times = { since: some(), through: some(), next: some(), due, laterDue: some() }
    return { schedules: [{ order, ...calendar, ...times, confirmed: { at: some(), since: some(), by: some() } }] }
  }
  const count = () => ({ attempts: Array.from({ length: random.pick([1, 6]) }, () => [7 * random.below(14), some()]) })
  const kinds = [
    ...[start, start, start, start, end, register, register, count],
    (order) => ({ success: { order, at: some() } }),
    (order) => ({ plan: { order, everyMs: some(), overdueAfterMs: some(), since: some() } }),
    () => ({ [random.pick(['retainMs', 'floor', 'archived'])]: some() }),
  ]
  const changes = Array.from({ length }, (_, index) => (index === 0 ? start : random.pick(kinds))(index + 1))
  return random.chance(0.3) ? [...changes, { cleared: 1 + random.below(length) }] : changes
}

test('copies that have each missed some changes merge to the documented value, in every order', () => {
  for (let seed = 0; seed < 60; seed++) {
    const random = new SeededRandom(seed)
    const changes = drawChanges(random, 2 + random.below(50))
    const copies = [0.3, 0.5, 0.7].map((share) => expectedMerge(...changes.filter(() => random.chance(share))))
    const expected = expectedMerge(...copies)
    for (const order of permutations(copies)) assert.deepEqual(stored(read(...order)), expected, `seed ${seed}`)
  }
})

function assertRestores(own, seen, message?: string) {
  const expected = seen.cleared < own.cleared ? own : expectedMerge(own, seen)
  const isNew = (entry) => ![...own.runs, ...own.schedules].map(revisionOf).includes(revisionOf(entry))
  const recent = expected.runs.filter(({ slot, order }) => (typeof slot === 'number' ? slot : order) > own.floor)
  const record = read(own)
  assert.equal(record.restore(read(seen), NOW), [...recent, ...expected.schedules].some(isNew), message)
  assert.deepEqual(stored(record), expected, message)
}

test('any one change that the store has lost is restored, and reported if it is a run or a schedule', () => {
  for (let seed = 0; seed < 12; seed++) {
    const changes = drawChanges(new SeededRandom(seed), 4 + 4 * seed)
    const whole = expectedMerge(...changes)
    for (const lost of changes.keys())
      for (const [own, seen] of permutations([whole, expectedMerge(...changes.toSpliced(lost, 1))]))
        assertRestores(own, seen, `seed ${seed}, change ${lost}`)
  }
})

const run = (slot, order, more = {}) => ({ slot, order, attempt: 1, outcome: 'running', startedAt: 1, ...more })
const unrecorded = (slot, order) => ({ slot, order, attempt: 1, outcome: 'running', fence: '7' })
const unstarted = (slot, order) => ({ slot, order, attempt: 0, outcome: 'failed' })
const miss = (first, slot, order, more = {}) => ({ slot, order, attempt: 0, outcome: 'missed', first, ...more })
const registration = (order) => ({ order, cron: '@daily', timeZone: 'UTC', since: 0, next: 1, due: 2, laterDue: 3 })

test('a lost run that no longer fits still raises the floor and withdraws its miss, unless it was cleared', () => {
  const full = expectedMerge({ runs: Array.from({ length: 10 }, (_, index) => run(20 + index, 20 + index)) })
  const seen = expectedMerge({ runs: [run(5, 5)] })
  assertRestores(full, seen)
  const record = read({ floor: 5, runs: full.runs.with(9, miss(5, 5, 6)) })
  record.restore(read(seen), NOW)
  assert.deepEqual(record.runs, full.runs.with(9, run(5, 5)))
  assertRestores(expectedMerge({ cleared: 2 }), { ...seen, floor: 900, attempts: [[900, 1]] })
})

/** Each row has the entries of the copies, one each, and the entries that remain. */
const RIVALS = {
  'a run replaces the miss of its time': [[run(10, 1), miss(10, 10, 2)], [run(10, 1)]],
  'a run shortens the span that ends at its time': [
    [run(30, 1), miss(10, 30, 2, { count: 3, previous: 20, error: 'E', holder: 'web' })],
    [miss(10, 20, 2, { count: 2 }), run(30, 1)],
  ],
  'a span replaces its beginning, but no other span': [
    [miss(10, 10, 1), miss(10, 20, 2), miss(40, 40, 3)],
    [miss(40, 40, 3), miss(10, 20, 2)],
  ],
  'a run replaces a start that failed': [[unstarted(10, 1), run(10, 2), unstarted(10, 3)], [run(10, 2)]],
  'a start that failed explains only its own promise': [
    [unstarted(10, 1), unrecorded(10, 2), unrecorded(20, 3)],
    [unrecorded(20, 3), unstarted(10, 1)],
  ],
  'a start that failed leaves a miss': [
    [unstarted(10, 1), miss(10, 10, 2)],
    [miss(10, 10, 2), unstarted(10, 1)],
  ],
  'a retry that failed leaves the promise of the first attempt': [
    [unrecorded(10, 1), run(10, 2, { attempt: 2, outcome: 'failed' })],
    [run(10, 2, { attempt: 2, outcome: 'failed' }), unrecorded(10, 1)],
  ],
  'a run replaces its promise': [[unrecorded(10, 1), run(10, 2)], [run(10, 2)]],
}

for (const [name, [entries, runs]] of Object.entries(RIVALS))
  test(`in every order, ${name}`, () => {
    for (const [own, ...others] of permutations(entries.map((entry) => ({ runs: [entry] })))) {
      assert.deepEqual(stored(read(own, ...others)), { ...EMPTY, runs })
      const record = read(own)
      for (const seen of others) record.restore(read(seen), NOW)
      assert.deepEqual(stored(record), { ...EMPTY, runs })
    }
  })

test("of two equal revisions, the store's wins over the remembered one, and a lost miss is not reported", () => {
  const version = (n: number) => ({
    success: { order: 2, at: n },
    plan: { order: 3, everyMs: n },
    schedules: [{ ...registration(4), next: n }],
    runs: [run(20, 2, { aliveAt: n })],
  })
  const [own, seen, lost] = [version(1), version(2), miss(10, 10, 1)]
  const record = read(own)
  assert.equal(record.restore(read(seen, { runs: [lost] }), NOW), false)
  assert.deepEqual(stored(record), { ...EMPTY, ...own, runs: [...own.runs, lost] })
})

test('a change outranks everything that was merged, although its clock is behind', () => {
  const copies = [
    ...[{ cleared: 900 }, { plan: { order: 900 } }, { success: { order: 900, at: 1 } }],
    ...[{ schedules: [registration(900)] }, { runs: [run(1, 900)] }, { runs: [run(1, 1, { revised: 900 })] }],
  ]
  for (const copy of copies) {
    const restored = read()
    restored.restore(read(copy), NOW)
    for (const record of [read(copy, {}), read({}, copy), restored]) {
      record.setPlan({}, NOW)
      assert.equal(record.plan.order, 901, JSON.stringify(copy))
    }
  }
})

test('each kind of change survives a merge with the copy that has missed it', () => {
  const before = { schedules: [registration(900)], attempts: [[10, 1]], runs: [run(10, 800)] }
  const changes = [
    (record) => record.putRun({ slot: 10, attempt: 1, startedAt: 1, outcome: 'succeeded' }, NOW),
    (record) => record.addMisses([20, 30], 10, NOW),
    (record) => record.countAttempt(10, 2),
    (record) => record.register({ ...registration(0), next: 20 }, NOW),
    (record) => record.advance(record.schedules[0], { next: 20 }),
    (record) => record.clear({ begun: () => [] }, NOW),
  ]
  for (const change of changes) {
    const record = read(before)
    change(record)
    const after = stored(record)
    assert.notDeepEqual(after, stored(read(before)), String(change))
    for (const order of permutations([before, after])) assert.deepEqual(stored(read(...order)), after, String(change))
    record.register({ ...registration(0), next: 40 }, NOW)
    assert.equal(read(after, stored(record)).schedules[0].next, 40, `the next change is lost after ${change}`)
  }
})

test('one unreadable copy is an error, because it may have the greatest count of attempts', () => {
  const cleared = [{ runs: [run(1, 5)] }, { schedules: [registration(5)] }].map((copy) => ({ ...copy, cleared: 5 }))
  for (const copy of [{ history: 2 }, { attempts: [[1, 'x']] }, ...cleared])
    for (const order of permutations([copy, {}])) assert.throws(() => read(...order), { code: 'ERR_LEASE_BAD_RECORD' })
})
