/** The system's clock in a process that cannot read `/proc`, or only a part of it. */
import assert from 'node:assert/strict'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { test } from 'node:test'
import { systemSuspendMeter } from '../../../src/runtime/host-clock.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { mapPaths, wrap } from '../../support/imitations/shared.js'

let hidden = /$^/
let aheadS = 0
const { uptime } = os
mapPaths((path) => path.replace(hidden, '/no-proc'))
wrap(os, 'uptime', () => Math.floor(uptime() + aheadS))
syncBuiltinESMExports()

// systemd's ProcSubset=pid leaves only the directories of processes.
for (const [name, paths] of [
  ['/proc', /^\/proc(?=\/|$)/],
  ['/proc/uptime', /^\/proc\/uptime$/],
])
  test(
    `without ${name}, a suspend is measured, and an uptime in whole seconds is not taken for one`,
    LINUX_ONLY,
    () => {
      // The first reading is rounded down by most of a second.
      aheadS = 0.7 - (uptime() % 1)
      hidden = paths
      const meter = systemSuspendMeter(null)
      assert.ok(meter)
      for (const first = os.uptime(); os.uptime() === first;) meter.sample()
      meter.sample()
      assert.equal(meter.suspended, 0)
      aheadS += 3_600
      meter.sample()
      assert.ok(meter.suspended >= 3_600_000, `${meter.suspended}`)
    },
  )
