import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { casStore } from '../../../src/stores/cas.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { casServer } from '../../support/cas/server.js'

for (const [name, resolutionMs, reportsWrites, timing] of [
  ['cas', 0, false, { slackMs: 1 }],
  ['cas that reports writes', 0, true, { slackMs: 51 }],
  ['cas with a clock in seconds', 1_000, false, { ttlMs: 2_000, slackMs: 2_100 }],
  ['cas that reports writes in seconds', 1_000, true, { ttlMs: 2_000, slackMs: 2_100 }],
] as const) {
  const environment = virtualEnvironment(name)
  const server = casServer(environment, resolutionMs, reportsWrites)
  const open = async () => casStore(server.connect(), { environment, maxClockSkewMs: 0 })
  await conformance({ name, test, open, wait: environment.advance, environment, ...timing })
}
