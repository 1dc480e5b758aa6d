/** Runs the conformance suite against a real API server. */
import { after, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { kubernetesStore } from '../../../src/stores/kubernetes.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { kubernetesServer } from '../../support/servers/kubernetes.js'

const server = await kubernetesServer()
after(() => server.end())

const checks: [string, () => Promise<void>][] = []
await conformance({
  name: 'kubernetes',
  test: (name, run) => checks.push([name, run]),
  // A larger margin would hide early expiry.
  open: async () => kubernetesStore({ ...server.options, maxClockSkewMs: 0 }),
  wait: (ms) => sleep(ms),
  ttlMs: 2_000,
  slackMs: 2_100,
})
describe('conformance', { concurrency: 16 }, () => {
  for (const [name, run] of checks) it(name, run)
})
