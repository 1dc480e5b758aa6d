import { setTimeout } from 'node:timers/promises'
import { getLeases } from '../../lib/leases.js'

/** Serves one checkout at a time across all replicas. */
export async function POST() {
  const leases = await getLeases()
  const result = await leases.tryRun('checkout', async ({ signal }) => {
    await setTimeout(1_000, undefined, { signal }) // The work goes here.
  })
  return new Response(null, { status: result.ran ? 204 : 409 })
}
