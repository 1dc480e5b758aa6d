/** Every network store goes through a silent failover, with default settings and a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { launchDeployment } from '../../../src/verification/torture/deployments/launch.js'
import { KINDS } from '../../../src/verification/torture/names.js'
import { shutDown } from '../../../src/verification/torture/servers/process.js'
import { silentFailover } from '../../support/checks/silent-failover.js'
import { isSampledStore } from '../../support/host/sample.js'

/** A session lock ends with its connection. */
const SESSION_LOCKS = ['postgres', 'mysql']

after(shutDown)

describe('a silent failover', { concurrency: 2 }, () => {
  for (const kind of KINDS.filter((each) => each !== 'sqlite' && isSampledStore(each)))
    test(kind, async (t) => {
      const deployment = await launchDeployment(kind, 10_000, () => undefined)
      t.after(() => deployment.end())
      const isTable = kind.endsWith('-table')
      // MongoDB's driver takes longer to find its servers again, and its page prescribes a longer TTL.
      const outageMs = kind === 'mongodb' ? 3_000 : 5_000
      const trial = { urls: deployment.urls, outageMs, clients: 3, roundTripMs: 60 }
      const trials = (isTable ? [false, true] : [false]).map((sharesPool) => silentFailover({ ...trial, sharesPool }))
      for (const { isKept, grantMs, messages } of (await Promise.all(trials)).flat()) {
        const text = messages.join('\n')
        assert.ok(Number.isFinite(grantMs), `no grant followed: ${text}`)
        assert.equal(isKept, !SESSION_LOCKS.includes(kind), text)
        if (!isTable) continue
        assert.match(text, /the server is not answering/)
        assert.doesNotMatch(text, /pool|transaction/i)
      }
    })
})
