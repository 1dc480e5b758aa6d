/** `leases.check()` must act alike however the built-in stores word their messages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { decodeError, encodeError } from '../../../src/connect/thread/errors.js'
import { createLeases } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { scriptCommandError, toStoreError } from '../../../src/stores/redis/errors.js'
import { restartGrace, restartGraceFindings } from '../../../src/stores/shared/restart-grace.js'

const ORIGIN = { location: 'redis', prefix: '' }
const recovering = () =>
  Promise.reject(Object.assign(new Error('in recovery mode'), { code: '57P03', severity: 'FATAL' }))
const failureOf = (store) =>
  store
    .probe({ signal: new AbortController().signal, timeoutMs: 60_000 })
    .catch((error) => error)
    .finally(() => store.close())

/** Checks one store or a quorum, whose probe replies as if from the heartbeat thread. */
async function check(count: number, replace) {
  const environment = virtualEnvironment('wording')
  const wrap = (inner, more) => {
    const methods = ['acquire', 'renew', 'release', 'inspect', 'close'].map((name) => [name, inner[name].bind(inner)])
    return { name: inner.name, traits: inner.traits, ...Object.fromEntries(methods), ...more }
  }
  const members = Array.from({ length: count }, () => {
    const inner = memoryServer({ environment }).connect()
    return wrap(inner, replace(inner, environment.clock))
  })
  const store = count > 1 ? quorumStore(members, { environment, allowLocalMembers: true, fencing: 'none' }) : members[0]
  const rethrow = (error) => Promise.reject(decodeError(structuredClone(encodeError(error))))
  const probe = (call) => store.probe(call).then(structuredClone, rethrow)
  const warnings = []
  const leases = createLeases(wrap(store, { probe }), { environment, onWarning: ({ code }) => warnings.push(code) })
  return { ...(await environment.runUntil(leases.check())), warnings }
}

const refusing = (error) => (inner, clock) => {
  const readyAt = clock.now() + 10_000
  error.message = 'reworded'
  return { probe: (call) => (clock.now() < readyAt ? Promise.reject(error) : inner.probe(call)) }
}

for (const count of [1, 3]) {
  test(`${count} servers that are starting are waited for, unlike those that refuse a login`, async () => {
    for (const error of [
      ...['LOADING', 'BUSY', 'TRYAGAIN'].map((code) => toStoreError(new Error(code), ORIGIN)),
      scriptCommandError('GET', 'LOADING', ORIGIN),
      await failureOf(postgresStore(recovering)),
      await failureOf(postgresTableStore({ query: recovering })),
    ])
      assert.equal((await check(count, refusing(error))).readyInMs, 0)
    await assert.rejects(check(count, refusing(toStoreError(new Error('WRONGPASS'), ORIGIN))), /reworded/)
  })

  test(`the grace period of ${count} servers causes one warning`, async () => {
    const settings = { trustRestart: false, maxTtlMs: 30_000 }
    const [finding] = restartGraceFindings('sql', restartGrace(0, 'started', 0, settings), 0, settings)
    const refusal = { kind: 'not-ready', why: 'restarted', retryAfterMs: 30_000, restartGrace: true }
    const { findings, warnings } = await check(count, (inner) => ({
      probe: async (call) => ({ ...(await inner.probe(call)), findings: [{ ...finding, message: 'reworded' }] }),
      acquire: async (claim, call) => (claim.purpose === 'grace-trial' ? inner.acquire(claim, call) : refusal),
    }))
    assert.deepEqual(
      [warnings, findings.filter(({ level }) => level === 'warning').length],
      [['HOLDFAST_RESTART_GRACE'], count],
    )
  })
}
