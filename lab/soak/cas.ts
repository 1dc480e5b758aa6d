import { casCampaign } from '../../test/support/simulation/cas.js'

export const summary = '[schedules, 5000]: simulates the compare-and-swap engine with clock skew and late writes'

export async function run([count = '5000']: readonly string[]): Promise<void> {
  const { grants, slots, problem } = await casCampaign({ count: Number(count) })
  if (problem) throw new Error(problem)
  console.log(`${count} schedules, ${grants} leases, ${slots} slots, no violation`)
}
