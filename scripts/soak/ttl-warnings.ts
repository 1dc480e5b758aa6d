import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../src/connect/index.js'
import { establishedRedis } from '../../test/support/servers/redis.js'

export const summary = '[minutes]: checks that healthy leases on Redis cause no warning'

export async function run([minutes = '10']: readonly string[]): Promise<void> {
  delete process.env.HOLDFAST_TTL_WARNINGS
  const redis = await establishedRedis()
  const warnings: string[] = []
  let renewals = 0
  const leases = await connect(redis.url(), { onWarning: ({ message }) => warnings.push(message) })
  leases.observe(({ type }) => type === 'renewed' && renewals++)
  try {
    const hold = () => delay(Number(minutes) * 60_000)
    await Promise.all(Array.from({ length: 10 }, (_, index) => leases.run(`key-${index}`, hold)))
    console.log(`${renewals} renewals, ${warnings.length} warnings`)
    assert.deepEqual(warnings, [])
  } finally {
    await leases.close().finally(() => redis.end())
  }
}
