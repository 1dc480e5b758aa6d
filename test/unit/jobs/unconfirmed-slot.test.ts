/** What a schedule logs if the store does not confirm the write that uses up a run. In virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { createFleet, HOUR, MINUTE } from '../../support/simulation/fleet.js'

const START = '2030-01-01T01:59:55Z'
const HOURLY = { cron: '0 * * * *' }
const retryWarnings = ({ warnings, messages }) => messages.filter((_, i) => warnings[i] === 'HOLDFAST_SCHEDULE_RETRY')
const writesSlot = ({ method, name, args }) =>
  method === 'writeRecord' && !name.includes('#') && !args[1].value.includes('intent')
const loseSlotReplies = (call) => writesSlot(call) && 'lose-reply'

test('each lost time of each job is reported, even after a warning that the job keeps trying', async () => {
  const fleet = createFleet(START)
  fleet.store = 'down'
  const { schedule } = fleet.replica()
  for (const key of ['a', 'b']) schedule(HOURLY, undefined, key)
  await fleet.env.advance(MINUTE)
  fleet.store = 'up'
  fleet.intercept = loseSlotReplies
  await fleet.env.advance(HOUR + MINUTE)
  const [first, ...later] = retryWarnings(fleet)
  assert.match(first, /keeps trying/)
  const named = later.map((message) => /"(.)".*T(\d\d).*may be used up.*history/.exec(message)?.slice(1).join(' '))
  assert.deepEqual(named.sort(), ['a 02', 'a 03', 'b 02', 'b 03'])
  assert.doesNotMatch(later.join(), /trigger|keeps trying/i)
  assert.deepEqual([fleet.started(), await fleet.outcomes('a')], [[], ['failed', 'failed']])
})

test('if the writes never arrived, a time and a trigger each warn once, and still run', async () => {
  const fleet = createFleet(START)
  fleet.intercept = (call) => writesSlot(call) && Promise.reject(new StoreError('connection reset', 'unknown'))
  const { schedule, leases } = fleet.replica()
  schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  await fleet.env.runUntil(leases.triggerJob('job'))
  await fleet.env.advance(5 * MINUTE)
  fleet.intercept = () => {}
  await fleet.env.advance(MINUTE)
  const subjects = retryWarnings(fleet).map((message) => /(\w+) may be used up/.exec(message)?.[1])
  assert.deepEqual([subjects, fleet.starts.length], [['time', 'trigger'], 2])
})

test('a write that is confirmed when it is repeated gives no warning', async () => {
  const fleet = createFleet(START)
  let losses = 0
  fleet.intercept = (call) => writesSlot(call) && losses++ < 5 && 'lose-reply'
  fleet.replica().schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([fleet.warnings, await fleet.outcomes()], [[], ['succeeded']])
})

for (const [lostReplies, expected] of [
  [0, ['keeps trying']],
  [1, ['keeps trying', 'may be used up']],
])
  test(`if three jobs' writes are refused after ${lostReplies} lost replies, the log says: ${expected}`, async () => {
    const fleet = createFleet(START)
    let writes = 0
    const refuse = () => Promise.reject(new StoreError('permission denied', 'none'))
    fleet.intercept = (call) => writesSlot(call) && (writes++ < lostReplies ? 'lose-reply' : refuse())
    const { schedule } = fleet.replica()
    for (const key of ['a', 'b', 'c']) schedule(HOURLY, undefined, key)
    await fleet.env.advance(2 * MINUTE)
    const phrases = retryWarnings(fleet).map((message) => /keeps trying|may be used up/.exec(message)?.[0])
    assert.deepEqual(phrases.sort(), expected)
  })
