/** Public names and values that the declarations do not show. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { Registry } from 'prom-client'
import { assertPreserved, fieldFacts, metricFacts } from './snapshot.js'
import type { Version } from './versions.js'

async function memoryLeases(version: Version) {
  const [{ createLeases }, { memoryStore }] = [await version.load('.'), await version.load('./memory')]
  return createLeases(memoryStore(), { fenceScope: 'scope' })
}

test('run-time exports and default options', () =>
  assertPreserved(/redisStore: function/, async (version) => {
    const ttls = [1, 100, 1_001, 10_000, 29_999, 3_600_000]
    const facts = Object.entries((await version.load('.')).DEFAULTS).map(
      ([name, value]) => `${name} = ${typeof value === 'function' ? ttls.map((ttlMs) => value(ttlMs)) : value}`,
    )
    // NestJS is not installed here. The declarations of that entry point are still compared.
    for (const subpath of version.subpaths.filter((each) => each !== './nestjs')) {
      const module = await import(pathToFileURL(version.resolve(subpath)).href)
      for (const [name, value] of Object.entries(module)) facts.push(`${subpath} ${name}: ${typeof value}`)
    }
    return facts
  }))

test('conformance check names', () =>
  assertPreserved(/^renew: /m, async (version) => [...(await version.load('./conformance')).checkNames]))

test('scenario names', () =>
  assertPreserved(/pause/, async (version) => (await version.load('./simulation')).SCENARIOS.map(({ name }) => name)))

test('error codes', () =>
  assertPreserved(/ERR_LEASE_UNSUPPORTED/, async ({ root }) =>
    readdirSync(join(root, 'dist/src'), { recursive: true, encoding: 'utf8' })
      .filter((file) => file.endsWith('.js'))
      .flatMap((file) => readFileSync(join(root, 'dist/src', file), 'utf8').match(/(?<=['"])ERR_LEASE_\w+/g) ?? []),
  ))

test('the name, code, base class and JSON form of each error', () =>
  assertPreserved(/LeaseLostError.code: "ERR_LEASE_LOST"/, async (version) => {
    const api = await version.load('.')
    const errors = [
      new api.AcquireTimeoutError('', { key: 'k', holder: 'h', waitedMs: 1, attempts: 1 }),
      new api.LeaseLostError('', { key: 'k', fence: 1n, reason: 'taken', heldForMs: 1, lateByMs: 0 }),
      new api.StoreUnavailableError(''),
      new api.StoreUnavailableError('', { notReady: { why: '', retryAfterMs: 1 } }),
      new api.StoreUnsafeError(''),
      new api.StaleFenceError({ resource: 'r', presented: 1n, current: 2n }),
      new api.FenceScopeError({ resource: 'r', presented: 'a', current: 'b' }),
      new api.StoreError('', 'none'),
    ]
    return errors.flatMap((error) => [
      `${error.name} is a LeaseError: ${error instanceof api.LeaseError}`,
      ...fieldFacts(error.name, JSON.parse(JSON.stringify(error))),
    ])
  }))

test('the fields of events and the JSON form of a lease', () =>
  assertPreserved(/attempt.fence: bigint/, async (version) => {
    const leases = await memoryLeases(version)
    const facts: string[] = []
    leases.observe((event) => void facts.push(...fieldFacts(event.type, event)))
    const lease = await leases.acquire('k', { heartbeat: false })
    facts.push(...fieldFacts('lease', lease.toJSON()))
    await leases.tryAcquire('k')
    await lease.renew()
    await leases.revoke('k')
    await assert.rejects(lease.renew())
    await lease.release()
    await leases.close()
    return facts
  }))

test('the result, warnings and error codes of check()', () =>
  assertPreserved(
    /HOLDFAST_CHECK.*findings\[\].level: "warning".*ERR_LEASE_UNSAFE.*HOLDFAST_RESTART_GRACE.*ERR_LEASE_UNAVAILABLE/s,
    async (version) => {
      const [{ createLeases, StoreError }, { memoryStore }] = [await version.load('.'), await version.load('./memory')]
      const finding = (level: string) => ({
        probe: async () => ({ id: 'a', incarnation: '1', findings: [{ level, message: 'a finding' }] }),
      })
      const cases = {
        warning: finding('warning'),
        unsafe: finding('unsafe'),
        restarted: {
          acquire: async () => ({ kind: 'not-ready', why: 'restarted', retryAfterMs: 60_000, restartGrace: true }),
        },
        refused: { acquire: () => Promise.reject(new StoreError('connection refused', 'none')) },
      }
      const facts: string[] = []
      for (const [name, methods] of Object.entries(cases)) {
        const onWarning = ({ code }) => void facts.push(`${name} warns: ${code}`)
        await using leases = createLeases(Object.assign(memoryStore(), methods), { onWarning })
        facts.push(...fieldFacts(name, await leases.check().catch(({ code }) => ({ code }))))
      }
      return facts
    },
  ))

test('metric names, types, labels and buckets', () =>
  assertPreserved(/holdfast_lease_hold_seconds_bucket\{.*key="k"/, async (version) => {
    const { prometheus } = await version.load('./metrics')
    const [leases, plain, byKey] = [await memoryLeases(version), new Registry(), new Registry()]
    prometheus(leases, plain)
    prometheus(leases, byKey, { keyLabel: (key) => key })
    await leases.run('k', (lease) => lease.renew())
    const text = `${await plain.metrics()}\n${await byKey.metrics()}`
    await leases.close()
    return metricFacts(text)
  }))

test('control: a renamed field fails the comparison, and an added one does not', async () => {
  const compareWith = (changed: object) =>
    assertPreserved(/key/, async ({ name }) => fieldFacts('list', [name === 'current' ? changed : { key: 'k' }]))
  await assert.rejects(compareWith({ id: 'k' }), /list\[\].key: string/)
  await compareWith({ key: 'other', id: 1 })
})
