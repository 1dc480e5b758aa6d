/** Tests options and features in combination on real servers. Each short round draws its own configuration. */
import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { keepTemporaryFilesInMemory } from '../../scripts/test/temporary-files.js'
import { shellLine } from '../../src/display/shell.js'
import { errorMessage } from '../../src/util/error-message.js'
import type { Deployment } from '../torture/deployments/deployment.js'
import { launchDeployment } from '../torture/deployments/launch.js'
import { LAUNCH_KINDS } from '../torture/names.js'
import { shutDown } from '../torture/servers/process.js'
import { now } from '../torture/time.js'
import { drawPlan, drawSite } from './swarm/draw.js'
import { ROUNDS_PER_SITE } from './swarm/plan.js'
import { Coverage, describeRound } from './swarm/report.js'
import { MAX_PLAYS, runRound, untilConclusive } from './swarm/round.js'
import { select } from './torture/runs.js'

export const summary =
  '[--minutes 10] [--deployment NAME,…] [--seed N] [--round N] [--plays 3] [--library DIR]: rounds on real servers'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const OPTIONS = {
  minutes: { type: 'string', default: '10' },
  deployment: { type: 'string' },
  seed: { type: 'string', default: `${Math.floor(Math.random() * 1e6)}` },
  /** Runs only this round. */
  round: { type: 'string' },
  /** How often to play a round that stays inconclusive. */
  plays: { type: 'string', default: `${MAX_PLAYS}` },
  /** Tests the built package in this directory, such as an earlier release. */
  library: { type: 'string' },
} as const

function wholeNumber(name: string, text: string): number {
  if (!/^\d{1,15}$/.test(text)) throw new Error(`--${name} must be a whole number, but got ${JSON.stringify(text)}`)
  return Number(text)
}

export async function run(args: readonly string[]): Promise<void> {
  const { values } = parseArgs({ args: [...args], options: OPTIONS })
  const kinds = select(LAUNCH_KINDS, values.deployment?.split(',') ?? [])
  const seed = wholeNumber('seed', values.seed)
  const only = values.round === undefined ? undefined : wholeNumber('round', values.round)
  const plays = wholeNumber('plays', values.plays)
  const library = resolve(values.library ?? ROOT)
  const [startedAt, durationMs] = [now(), 60_000 * wholeNumber('minutes', values.minutes)]
  keepTemporaryFilesInMemory()

  const showProgress = (text: string) => console.error(`[${((now() - startedAt) / 60_000).toFixed(1)} min] ${text}`)
  const coverage = new Coverage()
  let servers: Deployment | undefined
  async function endServers(): Promise<void> {
    await servers?.end()
    servers = undefined
  }
  let notRun = 0
  console.log(`seed ${seed}`)
  for (let round = only ?? 0; round === only || (only === undefined && now() < startedAt + durationMs); round++) {
    const site = drawSite(seed, round, kinds)
    const command = shellLine([
      ...['npm', 'run', 'soak', '--', 'swarm', '--deployment', site.kind, '--seed', `${seed}`, '--round', `${round}`],
      ...(values.library ? ['--library', library] : []),
    ])
    try {
      const { plan, ...outcome } = await untilConclusive(async () => {
        servers ??= await launchDeployment(site.kind, site.maxTtlMs, undefined, site.replication)
        const plan = await drawPlan(seed, round, site, servers)
        const outcome = await runRound(plan, servers, library)
        // The result file describes only the rounds that did not pass. Its totals cover the others.
        const print = outcome.verdict === 'pass' ? showProgress : console.log
        print(describeRound(plan, outcome, command))
        if (outcome.history.incomplete) await endServers()
        return { plan, ...outcome }
      }, plays)
      coverage.add(plan, outcome)
    } catch (error) {
      notRun++
      console.log(`round ${round}, ${site.kind}: could not run: ${errorMessage(error)}\n  repeat: ${command}`)
      await endServers()
    }
    if ((round + 1) % ROUNDS_PER_SITE === 0) await endServers()
  }
  await endServers()
  await shutDown()
  console.log(`\n${coverage}${notRun > 0 ? `\n${notRun} more rounds could not run` : ''}`)
  const { pass, fail, inconclusive } = coverage.verdicts
  if (pass === 0 || fail + inconclusive + notRun > 0) process.exitCode = 1
}
