/** Gives some workers the previous release of holdfast, as during an upgrade. */
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { Client } from './clients.js'
import { loader, optionsOf } from './library.js'
import type { Plan, WorkerPlan } from './plan.js'

/** One worker always keeps the build under test. */
export async function drawReleases(random: SeededRandom, plan: Plan, urls: readonly string[]): Promise<Client[]> {
  // The import builds the release, which a round without it should not need.
  const { name, root } = (await import('../../../test/compat/versions.js')).previous
  const current = random.below(plan.clients.length)
  return Promise.all(
    plan.clients.map(async (client, worker) => {
      if (worker === current || !(await accepts(root, { ...plan, ...client }, urls))) return client
      return { ...client, release: { name, root } }
    }),
  )
}

/** A release refuses the options that were added later. A store connects on first use, so this sends nothing. */
async function accepts(root: string, plan: WorkerPlan, urls: readonly string[]): Promise<boolean> {
  const { connect } = await loader(root)('./connect')
  const options = { ...optionsOf(plan), quorum: plan.quorum, ...(plan.hasThread && { heartbeat: 'thread' }) }
  try {
    await (await connect(urls, { ...options, onWarning() {} })).close()
    return true
  } catch (error) {
    if (error instanceof TypeError) return false
    throw error
  }
}
