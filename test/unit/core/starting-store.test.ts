import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import { createLeases, type LeasesOptions, type Store } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'

/** Creates a store on which `starting` handles acquisitions for the first 30 s. */
function setup(starting: Store['acquire'], options: LeasesOptions = {}) {
  const environment = virtualEnvironment(1)
  const inner = memoryServer({ environment }).connect()
  const readyAt = environment.clock.now() + 30_000
  const warnings: string[] = []
  const leases = createLeases(
    {
      ...inner,
      acquire: (...args) => (environment.clock.now() < readyAt ? starting(...args) : inner.acquire(...args)),
    },
    { environment, onWarning: ({ code, message }) => warnings.push(`${code} ${message}`), ...options },
  )
  return { warnings, acquire: (waitMs: number) => environment.runUntil(leases.acquire('k', { waitMs }), 120_000) }
}

const refuse = () => Promise.reject(new StoreError('connect ECONNREFUSED', 'none'))

for (const [name, starting] of Object.entries({ refuses: refuse, hangs: () => new Promise<never>(() => {}) })) {
  test(`waitForStore waits up to waitMs for a store that ${name}, and warns once`, async () => {
    await assert.rejects(setup(starting).acquire(60_000), { code: 'ERR_LEASE_UNAVAILABLE' })
    const { acquire, warnings } = setup(starting, { waitForStore: true })
    await assert.rejects(acquire(5_000), { code: 'ERR_LEASE_UNAVAILABLE' })
    assert.ok((await acquire(60_000)).held)
    assert.match(warnings.join('\n'), /^HOLDFAST_STORE_UNREACHABLE .*waitForStore.*$/)
  })
}

test('waitForStore does not wait for an unsafe store, and must be a boolean', async () => {
  const { acquire } = setup(() => Promise.reject(new StoreUnsafeError('evicts keys')), { waitForStore: true })
  await assert.rejects(acquire(60_000), StoreUnsafeError)
  assert.throws(() => setup(refuse, { waitForStore: 'yes' as never }), /waitForStore must be true or false/)
})

test('a restart grace period causes one warning, and any other long delay another', async () => {
  for (const restartGrace of [true, false]) {
    const { acquire, warnings } = setup(async () => ({
      kind: 'not-ready',
      why: 'new',
      retryAfterMs: 30_000,
      restartGrace,
    }))
    await acquire(60_000)
    assert.match(
      warnings.join('\n'),
      restartGrace ? /^HOLDFAST_RESTART_GRACE .* for the next 30 s: new$/ : /^HOLDFAST_STORE_FAILING .*: new .*$/,
    )
  }
})
