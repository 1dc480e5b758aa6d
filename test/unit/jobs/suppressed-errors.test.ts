/** A disposal that fails after the work has failed must not hide either error. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { framesOf, messageOf } from '../../../src/jobs/run/thrown.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { fixture, onFixture } from '../../support/core/fixture.js'

const chargeCard = () => new Error('card declined', { cause: new Error('no funds') })
const rollback = new Error('rollback failed')
const KINDS = {
  native: () => new SuppressedError(rollback, chargeCard(), 'An error was suppressed during disposal'),
  // As the helpers of TypeScript and esbuild make it, if the runtime lacks the class.
  compiled: () =>
    Object.assign(new Error('An error was suppressed during disposal'), {
      name: 'SuppressedError',
      error: rollback,
      suppressed: chargeCard(),
    }),
}

for (const [kind, create] of Object.entries(KINDS)) {
  const work = () => Promise.reject(create())

  onFixture(`${kind}: the history has both errors, and the frames of the work`, async ({ leases, advance }) => {
    await assert.rejects(leases.once('k', { slot: 'a', recordErrors: true }, work), { name: 'SuppressedError' })
    await advance(1_000)
    const { lastFailure } = await leases.history('k', { details: true })
    assert.match(lastFailure.message, /^card declined\ncaused by: no funds\nthe cleanup also failed: rollback failed/)
    assert.match(framesOf(create()), /^at chargeCard/)
  })

  test(`${kind}: the warnings of a schedule and an election have both errors`, async () => {
    const messages = []
    const { leases, advance, end } = fixture({ onWarning: ({ message }) => messages.push(message) })
    schedule(leases, 'job', { cron: '* * * * * *' }, work)
    leases.elect('leader', work)
    await advance(2_000)
    await end()
    const about = (key: string) => messages.find((message) => message.includes(`"${key}"`))
    assert.match(about('job'), /card declined\n +at chargeCard.*no funds.*rollback failed/s)
    assert.match(about('leader'), /card declined; rollback failed/)
  })
}

test('nested and circular errors are described', () => {
  const nested = [1, 2, 3, 4, 5].reduce((earlier, n) => new SuppressedError(`disposal ${n}`, earlier), chargeCard())
  for (const text of [errorMessage(nested), messageOf(nested)]) assert.match(text, /^card declined(.*disposal \d){5}$/s)
  const circular = KINDS.native()
  circular.suppressed = circular
  for (const text of [errorMessage(circular), messageOf(circular)]) assert.match(text, /rollback failed/)
  assert.equal(framesOf(circular), framesOf({ stack: circular.stack }))
})
