/** Every network store goes through a silent failover, with default settings and a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import { KINDS } from '../../../lab/torture/names.js'
import { shutDown } from '../../../lab/torture/servers/process.js'
import { silentFailover } from '../../support/checks/silent-failover.js'
import { isSampledStore } from '../../support/host/sample.js'

/** A session lock ends with its connection. */
const SESSION_LOCKS = ['postgres', 'mysql']

after(shutDown)

const kinds = KINDS.filter((each) => each !== 'sqlite' && isSampledStore(each))

while (kinds.length > 0) {
  const pair = kinds.splice(0, 2)
  describe(`a silent failover of ${pair.join(' and ')}`, { concurrency: true }, () => {
    const deployments = new Map()
    // The proxies run in this process. Starting or ending a server can block it, which would prolong another's outage.
    const launch = async (kind) => deployments.set(kind, await launchDeployment(kind, 10_000, () => undefined))
    before(() => Promise.all(pair.map(launch)))
    after(() => Promise.all([...deployments.values()].map((each) => each.end())))
    for (const kind of pair) test(kind, () => assertRecovers(kind, deployments.get(kind).urls))
  })
}

async function assertRecovers(kind: string, urls: readonly string[]) {
  const isTable = kind.endsWith('-table')
  // MongoDB's driver takes longer to find its servers again, and its page prescribes a longer TTL.
  const outageMs = kind === 'mongodb' ? 3_000 : 5_000
  const trial = { urls, outageMs, clients: 3, roundTripMs: 60 }
  const trials = (isTable ? [false, true] : [false]).map((sharesPool) => silentFailover({ ...trial, sharesPool }))
  for (const { isKept, grantMs, messages } of (await Promise.all(trials)).flat()) {
    const text = messages.join('\n')
    assert.ok(Number.isFinite(grantMs), `no grant followed: ${text}`)
    assert.equal(isKept, !SESSION_LOCKS.includes(kind), `the next grant took ${grantMs} ms: ${text}`)
    if (!isTable) continue
    assert.match(text, /the server is not answering/)
    assert.doesNotMatch(text, /pool|transaction/i)
  }
}
