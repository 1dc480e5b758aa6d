/** The system's clock in a process that cannot read `/proc`. */
import assert from 'node:assert/strict'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { test } from 'node:test'
import { systemSuspendMeter } from '../../../src/runtime/host-clock.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { mapPaths, wrap } from '../../support/imitations/shared.js'

test('without /proc, a suspend is measured, and an uptime in whole seconds is not taken for one', LINUX_ONLY, () => {
  let sleptS = 0
  mapPaths((path) => path.replace(/^\/proc(?=\/|$)/, '/no-proc'))
  wrap(os, 'uptime', () => Math.floor(100 + performance.now() / 1_000) + sleptS)
  syncBuiltinESMExports()
  const meter = systemSuspendMeter(null)
  assert.ok(meter)
  for (const first = os.uptime(); os.uptime() === first; ) meter.sample()
  meter.sample()
  assert.equal(meter.suspended, 0)
  sleptS = 3_600
  meter.sample()
  assert.ok(meter.suspended >= 3_600_000, `${meter.suspended}`)
})
