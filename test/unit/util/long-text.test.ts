/** Each input takes milliseconds if it is read in linear time, and tens of seconds otherwise. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commandWarnings } from '../../../src/cli/cron/crontab-command.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { framesOf } from '../../../src/jobs/run/thrown.js'
import { redactText, redactUrl } from '../../../src/util/redact.js'

const long = (unit: string) => unit.repeat(400_000 / unit.length)
const stack = `Error: ${long(' ')}\n    at work (job.js:1:1)`

const CASES = {
  'an error whose message was replaced': () =>
    assert.equal(framesOf({ stack, message: 'changed' }), 'at work (job.js:1:1)'),
  'an error whose message nearly occurs in its stack': () =>
    assert.equal(framesOf({ stack, message: `${' '.repeat(1_000)}x${' '.repeat(200_000)}` }), 'at work (job.js:1:1)'),
  'a command with many brackets': () => assert.deepEqual(commandWarnings(`${long('(')})`, {}), []),
  'a command with many background processes': () => commandWarnings(`${long('a&')} wait $!`, {}),
  'a Kubernetes URL with many slashes': () => assert.throws(() => parseStoreUrl(`kubernetes://${long('/')}`)),
  'text that resembles many URLs': () => {
    for (const unit of ['://a:', '://', '@', '…', 'redis://', ' password', '://a:…'])
      for (const mask of [redactText, redactUrl]) mask(`@…${long(unit)}`)
  },
}

for (const [name, read] of Object.entries(CASES))
  test(`${name} does not block the process`, () => {
    const before = process.cpuUsage()
    read()
    assert.ok(process.cpuUsage(before).user < 2_000_000)
  })
