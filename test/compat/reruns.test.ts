/** The random job model, with an operator who presses this version's Reruns while a release runs some replicas. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IS_SAMPLE } from '../support/host/sample.js'
import { checkPresses, newPressTally } from '../support/simulation/job-press-rules.js'
import { codeOf } from './mixed-fleet.js'
import { current, previous } from './versions.js'

const HISTORIES = IS_SAMPLE ? 8 : 24

test(`beside replicas of ${previous.name}, no Rerun repeats a time that has succeeded`, async (t) => {
  const [tally, under] = [newPressTally(), { code: await codeOf(current), otherCode: await codeOf(previous) }]
  for (let seed = 1; seed <= HISTORIES; seed++) assert.deepEqual(await checkPresses(seed, tally, under), [])
  t.diagnostic(JSON.stringify(tally))
  assert.ok(
    Object.values(tally).every((count) => count > HISTORIES / 4),
    JSON.stringify(tally),
  )
})
