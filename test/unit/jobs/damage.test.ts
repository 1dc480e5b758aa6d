/** Damages each kind of job record, whole and field by field, and checks what readers and schedulers make of it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { formatHistory } from '../../../src/cli/output/jobs.js'
import { coreOf } from '../../../src/core/lease.js'
import { createLeases } from '../../../src/index.js'
import { createFleet, DAY, MINUTE } from '../../support/simulation/fleet.js'

const SEED = 'damage'
/** `clearHistory()` of 0.6.0 writes this if the record of alerts vanishes during the call. */
const CLEARED_ALERTS = '{}'
const OPTIONS = { cron: '* * * * *', retries: 1, catchUpMs: 30_000, onError() {} }
const KINDS = {
  slots: /^job$/,
  history: /^job#holdfast-history$/,
  control: /^job#holdfast-control$/,
  alerts: /^job#holdfast-alerts$/,
  archive: /^job#holdfast-archive$/,
  replica: /^#holdfast-replica-/,
}
/** Readers test these only for truth, so that no value is wrong. */
const FLAGS = ['old']
const REQUIRED = ['v', 'history', 'control', 'alerts', 'archive', 'replica', 'order', 'times', 'names', 'runs', 'id']
const fail = () => Promise.reject(new Error('failed'))

/** Runs a job that uses every record, and returns the last value of each. */
async function record() {
  const fleet = createFleet('2030-01-01T00:00:30Z', { roundTripMs: 0 })
  const values = new Map<string, string>()
  fleet.intercept = ({ method, name, args }) => void (method === 'writeRecord' && values.set(name, args[1].value))
  const { leases, schedule } = fleet.replica()
  const during = async (work: Promise<unknown>, ms = MINUTE) => (await Promise.all([work, fleet.env.advance(ms)]))[0]
  await during(
    leases.once('other', { slot: 'a' }, () => {}),
    1,
  )
  await during(
    leases.once('job', { slot: 'named', overdueAfterMs: DAY }, () => {}),
    1,
  )
  const job = schedule({ ...OPTIONS, recordErrors: true, onAlert() {} }, () =>
    fleet.starts.length < 4 ? fail() : undefined,
  )
  await fleet.env.advance(8 * MINUTE)
  await during(leases.pauseJob('job', { reason: 'test' }))
  await during(leases.resumeJob('job'))
  await during(leases.triggerJob('job'))
  const stored = new Map(values)
  await during(job.stop(), 1_000)
  return { stored, now: fleet.now() - 1_000, last: fleet.starts.at(-1).plannedAt }
}

function* pathsOf(value, path = []) {
  if (path.length > 0) yield path
  if (typeof value !== 'object' || value === null) return
  for (const name of Object.keys(value)) if (!FLAGS.includes(name)) yield* pathsOf(value[name], [...path, name])
}

/** Yields values that no version writes. The seed chooses one element of each list, and the replacements. */
function* damage(value: string, random): Generator<[what: string, value: string]> {
  const pick = (list) => list[Math.floor(random.next() * list.length)]
  const cut = value.slice(0, 1 + Math.floor(random.next() * (value.length - 1)))
  const versions = ['"2"', '[2]', '2.5', '2e999', '0'].map((version) => value.replace(':1,', `:${version},`))
  const laterCut = value.replace(':1,', ':2,').slice(0, -1)
  for (const whole of ['', 'foreign', 'null', '[]', '{}', cut, value.slice(1), laterCut, ...versions])
    yield [whole.slice(0, 30), whole]
  const paths = new Map()
  for (const path of pathsOf(JSON.parse(value))) paths.set(shapeOf(path), [...(paths.get(shapeOf(path)) ?? []), path])
  for (const [shape, candidates] of paths) {
    const path = pick(candidates)
    const copy = JSON.parse(value)
    const [parent, name] = [path.slice(0, -1).reduce((each, step) => each[step], copy), path.at(-1)]
    const type = typeof parent[name]
    const wrong = [true, false, ...(type === 'object' ? ['text'] : [{}, []])]
    const mayBeEither = name === 'slot' || /^(reported|promised|lasting)/.test(shape)
    if (!mayBeEither && parent[name] !== null) wrong.push(type === 'number' ? '7' : 7)
    const replacements = [pick(wrong), ...(REQUIRED.includes(name) ? [undefined] : [])]
    for (const replacement of replacements) {
      parent[name] = replacement
      yield [`${path.join('.')} = ${JSON.stringify(replacement)}`, JSON.stringify(copy)]
    }
  }
}

/** The elements of a list have one shape, unlike those of a tuple within it. */
const shapeOf = (path: string[]) =>
  path.map((step, index) => (index === 1 && /^\d+$/.test(step) ? '*' : step)).join('.')

const { stored, now, last } = await record()

for (const [kind, pattern] of Object.entries(KINDS))
  test(`a damaged record is called damaged: ${kind}`, async () => {
    const name = [...stored.keys()].find((each) => pattern.test(each))
    for (const [what, value] of damage(stored.get(name), virtualEnvironment(SEED).random)) {
      if (kind === 'alerts' && value === CLEARED_ALERTS) continue
      await check(kind, new Map(stored).set(name, value)).catch((cause) => {
        throw new Error(`with the seed "${SEED}" and ${what}: ${cause.message}`, { cause })
      })
    }
  })

/** Yields each kind of number in the value that is a time. */
function* timesOf(value: string) {
  const shapes = new Set()
  for (const path of pathsOf(JSON.parse(value))) {
    const copy = JSON.parse(value)
    const [parent, name] = [path.slice(0, -1).reduce((each, step) => each[step], copy), path.at(-1)]
    if (typeof parent[name] !== 'number' || Math.abs(parent[name] - now) > 30 * DAY || shapes.has(shapeOf(path)))
      continue
    shapes.add(shapeOf(path))
    yield {
      shape: shapeOf(path),
      withTime: (time: number) => JSON.stringify(Object.assign(parent, { [name]: time }) && copy),
    }
  }
}

for (const kind of ['slots', 'history', 'control', 'archive'])
  test(`a time beyond any date is called damaged: ${kind}`, async () => {
    const name = [...stored.keys()].find((each) => KINDS[kind].test(each))
    const times = [...timesOf(stored.get(name))].filter(
      ({ shape }) => kind !== 'archive' || !/^(order|runs.\*.0)$/.test(shape),
    )
    assert.ok(times.length > 1)
    for (const { shape, withTime } of times)
      for (const time of [1e17, -8.7e15])
        await check(kind, new Map(stored).set(name, withTime(time))).catch((cause) => {
          throw new Error(`with ${shape} = ${time}: ${cause.message}`, { cause })
        })
  })

test('the registration of a schedule that has no further time is intact, and shows no date', async () => {
  const name = 'job#holdfast-history'
  const history = JSON.parse(stored.get(name))
  const never = Number.MAX_SAFE_INTEGER
  for (const due of [never - 1, never, never + 30_000]) {
    Object.assign(history.schedules[0], { next: never, due, laterDue: due })
    history.schedules[0].confirmed.idlePollMs = never
    const fleet = createFleet(new Date(now).toISOString(), { roundTripMs: 0 })
    await using reader = createLeases(fleet.server.connect(), { environment: fleet.env })
    await reader.run(name, (lease) => coreOf(lease).writeRecord({ value: JSON.stringify(history), retainMs: DAY }))
    const job = await reader.history('job')
    assert.deepEqual([job.state, job.runs.length, job.schedule.cron], ['ok', history.runs.length, OPTIONS.cron])
    assert.doesNotMatch(formatHistory(job, [], now, null), /NaN|Invalid/)
  }
})

test('the intact records are in order', () => check('intact', stored))

test('the empty record of alerts that 0.6.0 can leave is not damaged, and the next alert replaces it', async () => {
  const fleet = createFleet('2030-01-01T00:00:30Z', { roundTripMs: 0 })
  const name = 'job#holdfast-alerts'
  await using leases = createLeases(fleet.server.connect(), { environment: fleet.env })
  await leases.run(name, (lease) => coreOf(lease).writeRecord({ value: CLEARED_ALERTS, retainMs: DAY }))
  const alerts = []
  const onAlert = ({ plannedAt }) => alerts.push(+plannedAt)
  for (const { schedule } of [fleet.replica(), fleet.replica()])
    schedule({ cron: '1 0 * * *', catchUpMs: MINUTE, onError() {}, onAlert }, fail)
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual(fleet.messages, [])
  assert.deepEqual(alerts, [Date.parse('2030-01-01T00:01Z')])
  const [value] = await leases.run(name, (lease) => coreOf(lease).readRecord())
  assert.deepEqual(JSON.parse(value).reported, alerts)
})

async function check(kind: string, values: Map<string, string>) {
  const fleet = createFleet(new Date(now).toISOString(), { roundTripMs: 0 })
  const onWarning = ({ message }) => fleet.messages.push(message)
  await using reader = createLeases(fleet.server.connect(), { environment: fleet.env, onWarning })
  for (const [name, value] of values)
    await reader.run(name, (lease) => coreOf(lease).writeRecord({ value, retainMs: DAY }))
  const listed = []
  for await (const status of reader.jobs('', { details: true })) listed.push(status)
  assert.equal(listed.find(({ key }) => key === 'other').state, 'ok')
  const [status, ...more] = listed.filter(({ key }) => key !== 'other')
  assert.deepEqual(more, [])
  const single = await reader.history('job', { details: true }).catch((error) => error)
  await reader.replicas()

  if (['slots', 'history', 'control'].includes(kind)) {
    assert.deepEqual([status.problem, single.code], ['unreadable', 'ERR_LEASE_BAD_RECORD'])
    for (const text of [status.error, single.message]) assert.match(text, /damaged/)
  } else if (kind === 'archive' || kind === 'replica') {
    for (const each of [status, single]) assert.match(each.detailsError ?? '', /damaged/)
    assert.notEqual(status.replicas.state, 'absent')
    if (kind === 'replica') assert.match(fleet.messages.join(), /damaged/)
  } else assert.deepEqual([status.state, status.detailsError, fleet.messages], ['ok', undefined, []])

  for (const slot of ['named', new Date(last)]) {
    const result = await reader.once('job', { slot }, () => {}).catch((error) => error)
    assert.ok(result.ran === false || result.code === 'ERR_LEASE_BAD_RECORD', 'a slot was repeated')
  }
  const job = fleet.replica().schedule({ ...OPTIONS, retries: 0, onAlert() {} }, fail)
  await fleet.env.advance(MINUTE)
  await Promise.all([job.stop(), fleet.env.advance(10_000)])
  assert.ok(fleet.starts.every(({ plannedAt }) => plannedAt > last))
  if (kind === 'slots') assert.deepEqual(fleet.starts, [])
  else if (kind !== 'control') assert.ok(fleet.starts.length > 0, 'the job has stopped')
  if (kind === 'alerts') assert.match(fleet.messages.join(), /reported failures.*damaged/)
}
