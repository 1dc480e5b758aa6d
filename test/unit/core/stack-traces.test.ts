import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

test('acquire() rejects instead of throwing, with the caller in the stack trace', async () => {
  const leases = createLeases(memoryStore())
  const lease = await leases.acquire('k')
  async function exportOrders(key: string, waitMs: number) {
    let pending: Promise<unknown> | undefined
    assert.doesNotThrow(() => {
      pending = (function callAcquire() {
        return leases.acquire(key, { waitMs })
      })()
    })
    await pending
  }
  await assert.rejects(exportOrders('k', 0), { name: 'AcquireTimeoutError', stack: /exportOrders/ })
  await assert.rejects(exportOrders('', 0), { name: 'RangeError', stack: /callAcquire/ })
  await assert.rejects(exportOrders('k', -1), { name: 'RangeError', stack: /callAcquire/ })
  await lease.release()
  await leases.close()
})
