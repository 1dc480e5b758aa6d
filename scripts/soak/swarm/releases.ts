/** Gives some workers a release of holdfast, as during an upgrade. */
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import { pick } from './choices.js'
import { CAS_KINDS, type Client } from './clients.js'
import { loader, optionsOf } from './library.js'
import { type Plan, ROUNDS_PER_SITE, type WorkerPlan } from './plan.js'

/** An earlier round on the same servers can also have put the tokens ahead of the clock. */
const repeatsHighTokens = ({ kind, losesServer, leases, round }: WorkerPlan): boolean =>
  kind === 'mysql-table' &&
  losesServer &&
  (round % ROUNDS_PER_SITE > 0 || BigInt(`${leases.fenceFloor ?? 0}`) > Date.now() * 1_000)

/** Where a release has a fault that the changelog lists as corrected. */
const KNOWN_FAULTS: Readonly<Record<string, Readonly<Record<string, (plan: WorkerPlan) => unknown>>>> = {
  a59c0fd: {
    'frees a valid lease while it waits for replicas': ({ kind, replication, parameters }) =>
      /sentinel|cluster/.test(kind) && (replication === 'sync' || parameters['wait-replicas']),
    'starves renewals on a busy session': ({ kind }) => kind === 'postgres' || kind === 'mysql',
    'removes the grant of its own retry': ({ kind, pulses }) =>
      (kind === 'redlock' || CAS_KINDS.includes(kind)) && pulses.length > 0,
    'trusts a replaced primary, or repeats its tokens': ({ kind, losesServer }) =>
      /sentinel|cluster|table/.test(kind) && losesServer,
    'has no quorum of Clusters': ({ kind }) => kind === 'redlock-cluster',
    'has no fenced readers': ({ fencedReads }) => fencedReads,
    'loses leases on a saturated pool': ({ poolSize }) => poolSize,
  },
  '5a912d3': {
    'never repeats a failed release': ({ kind, replication, pulses }) =>
      kind === 'postgres' && replication === 'sync' && pulses.length > 0,
    'starves other processes': ({ kind, isEager }) => CAS_KINDS.includes(kind) && isEager,
    'loses leases on a saturated pool': ({ poolSize }) => poolSize,
    'has no quorum of Clusters': ({ kind }) => kind === 'redlock-cluster',
    'repeats tokens that are ahead of the clock': repeatsHighTokens,
  },
  '0e28a0b': {
    'grants a slot that has left a restarted master': ({ kind, fault }) =>
      kind === 'redlock-cluster' && fault === 'restart-empty',
    'repeats tokens that are ahead of the clock': repeatsHighTokens,
  },
  '9f88d8d': {
    'repeats tokens that are ahead of the clock': repeatsHighTokens,
  },
}

/** One worker always keeps the build under test. */
export async function drawReleases(random: SeededRandom, plan: Plan, urls: readonly string[]): Promise<Client[]> {
  // The import builds the releases, which a round without them should not need.
  const { drawRelease } = await import('../../../test/compat/versions.js')
  const current = random.below(plan.clients.length)
  return Promise.all(
    plan.clients.map(async (client, worker) => {
      const own = { ...plan, ...client }
      const { name, root } = drawRelease('schedule', (indexes) => pick(random.fork(`${worker}`), indexes))
      const isFaulty = Object.values(KNOWN_FAULTS[name] ?? {}).some((applies) => applies(own))
      if (worker === current || isFaulty || !(await accepts(root, own, urls))) return client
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
