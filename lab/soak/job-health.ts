import { checkOnce } from '../../test/support/simulation/job-once-rules.js'
import { checkJob, newTally } from '../../test/support/simulation/job-rules.js'

export const summary =
  'compare jobs --check with the truth in random histories, in virtual time [count: 10000] [first seed]'

export async function run([count = '10000', first = '1']: readonly string[]): Promise<void> {
  const tally = newTally()
  let failed = 0
  for (let seed = Number(first); seed < Number(first) + Number(count); seed++) {
    const [violation] = [...(await checkJob(seed, tally)), ...(await checkOnce(seed, tally))]
    if (violation) console.log(violation)
    if (violation) failed++
    if (seed % 250 === 0) console.error(`up to seed ${seed}`)
  }
  console.log(JSON.stringify({ histories: Number(count), failed, ...tally }))
  if (failed > 0) throw new Error(`${failed} histories broke a rule`)
}
