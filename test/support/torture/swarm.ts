/** Runs the first round of a seed of `npm run soak -- swarm`. */
import type { TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { drawPlan, drawSite } from '../../../lab/soak/swarm/draw.js'
import { describeRound } from '../../../lab/soak/swarm/report.js'
import { runRound, untilConclusive } from '../../../lab/soak/swarm/round.js'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import type { LaunchKind } from '../../../lab/torture/names.js'

export const ROOT = new URL('../../../../', import.meta.url)

export async function sample(t: TestContext, kind: LaunchKind, seed: number, library = fileURLToPath(ROOT)) {
  const site = drawSite(seed, 0, [kind])
  const servers = await launchDeployment(kind, site.maxTtlMs, () => undefined, site.replication)
  t.after(() => servers.end())
  const plan = await drawPlan(seed, 0, site, servers)
  const command = `npm run soak -- swarm --deployment ${kind} --seed ${seed} --round 0`
  return untilConclusive(async () => {
    const outcome = await runRound(plan, servers, library)
    const report = describeRound(plan, outcome, command)
    t.diagnostic(report)
    return { ...outcome, plan, report }
  })
}
