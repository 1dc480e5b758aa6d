import { closeWithTimeout } from '../../../src/cli/commands/common.js'
import { asUsage, CliError, EXIT, usageError } from '../../../src/cli/exit.js'
import { muteLibraries } from '../../../src/cli/output/output.js'
import { createLeases } from '../../../src/leases.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { within } from '../../../src/util/within.js'
import type { Deployment } from '../../torture/deployments/deployment.js'
import { openWorkerStore } from '../../torture/worker/holdfast-client.js'

const PROBE_TIMEOUT_MS = 10_000

/** Returns the server's version. Fails if the store is unreachable, unsafe, or does not accept the TTL. */
export async function probeVersion(deployment: Deployment): Promise<string | null> {
  muteLibraries()
  const store = await openWorkerStore(deployment).catch((cause) => {
    throw cause instanceof TypeError || cause instanceof RangeError ? usageError(cause.message, { cause }) : cause
  })
  const leases = asUsage(() => createLeases(store, { ttlMs: deployment.ttlMs, onWarning() {} }))
  const done = new AbortController()
  try {
    const probe = await within(systemEnvironment().clock, PROBE_TIMEOUT_MS, store.probe({ signal: done.signal }))
    if (!probe) throw new CliError('the store timed out; check it with holdfast doctor', { exitCode: EXIT.unavailable })
    const unsafe = probe.findings.find(({ level }) => level === 'unsafe')
    if (unsafe) throw new CliError(unsafe.message, { exitCode: EXIT.unsafe })
    return probe.version ?? null
  } finally {
    done.abort()
    await closeWithTimeout(leases)
  }
}
