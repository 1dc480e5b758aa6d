/** The steps that `run`, `cron` and `elect` share. */
import { partsOf } from '../../core/patterns/composite-lease.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Store } from '../../store.js'
import { EXIT, exitCodeOf } from '../exit.js'
import { getOption, type Parsed } from '../parser/args.js'
import { Cgroup } from '../process/cgroup.js'
import { assertSupportedPlatform, assertUtf8Arguments } from '../process/child.js'
import { maxTtlAdvice } from '../stores/target.js'
import { checkInitProcess } from '../warnings.js'
import { acquireLease } from './acquire.js'
import { type Grant, releaseUnstarted } from './grant.js'
import type { JsonLog } from './json-log.js'
import { assertStoreSupports, createPlanner } from './plan.js'
import type { Report } from './report.js'
import { parseRequest, type Request } from './request.js'
import { openSession, type Session } from './session.js'
import { type RunContext, type RunMode, superviseCommand } from './supervise.js'

/** The schedule of `cron` repeats single attempts. */
const OVERRIDES: Record<RunMode, Partial<Request>> = { run: {}, elect: { waitForStore: true }, cron: { waitMs: 0 } }

/** Opens the log before other options are validated, so that it records usage errors too. */
export async function openLog(parsed: Parsed): Promise<JsonLog | null> {
  const path = getOption(parsed, 'json-log')
  return path === undefined ? null : (await import('./json-log.js')).openJsonLog(path)
}

/** Opens a session, after checking that this host and the store can supervise a command. */
export async function prepareToRun(parsed: Parsed, report: Report, mode: RunMode): Promise<Session> {
  assertSupportedPlatform()
  assertUtf8Arguments(process.argv)
  const request = { ...parseRequest(parsed), ...OVERRIDES[mode] }
  const session = await openSession(request, report, (store) => {
    // Fail before waiting if control groups are unavailable. The real group is created once the lease is held.
    createCgroup(request)?.remove()
    assertStoreSupports(request.durations, store, maxTtlAdvice(request.target))
    plannerFor(request, store)
  })
  checkInitProcess(session.warn)
  const address = getOption(parsed, 'metrics-listen')
  if (address !== undefined) {
    // The server lasts until the process exits.
    const server = await (await import('../metrics/metrics-server.js')).openMetricsServer(address, request.key)
    session.leases.observe(server.observe)
    if (mode === 'cron') server.addJobs(session.leases)
  }
  return session
}

/** Acquires the lease, holds it while the command runs, and returns the exit code. */
export async function acquireAndRun(session: Session, mode: RunMode): Promise<number> {
  const grant = await acquireLease(session)
  return typeof grant === 'number' ? grant : runGranted(session, mode, grant)
}

/** Runs the command with the additional variables `env`, releases the lease, and returns the exit code. */
export async function runGranted(
  session: Session,
  mode: RunMode,
  grant: Grant,
  env: Readonly<Record<string, string>> = {},
): Promise<number> {
  const { request, namespace, store, leases, signals, progress, report } = session
  const { lease } = grant
  const { plan, cgroup } = await prepareOrRelease(session, grant)
  const carrierOf = ({ key, owner }: { key: string; owner: string }) =>
    store.carrier?.({ key: { namespace, name: key }, owner }) ?? []
  try {
    return await superviseCommand({
      ...grant,
      mode,
      cgroup,
      command: request.command,
      env: {
        ...env,
        HOLDFAST_KEY: lease.key,
        HOLDFAST_FENCE: String(lease.fence),
        // Always set, or a nested command would inherit the token of another key.
        HOLDFAST_READ_FENCE: String(lease.readFence),
        HOLDFAST_STORE: request.inheritStore ? request.target.url : 'refuse:',
        HOLDFAST_PARENT_NAMESPACE: namespace,
      },
      plan,
      signals,
      progress,
      report,
      environment: systemEnvironment(),
      // The parts of a write lease can be on several connections.
      carriers: () => [...new Set(partsOf(lease).flatMap(carrierOf))],
      // A failed release has already been reported, and the lease expires after its TTL.
      close: () => leases.close().catch(() => {}),
      expiry: store.traits.expiry,
    })
  } finally {
    cgroup?.remove()
  }
}

const createCgroup = ({ cgroup }: Request): Cgroup | null =>
  cgroup ? new Cgroup(systemEnvironment().random.id()) : null

const plannerFor = ({ durations, target }: Request, { traits }: Store) =>
  createPlanner(durations, traits, maxTtlAdvice(target))

/** Fits the plan to the granted TTL and creates the control group. Releases the lease if either throws. */
async function prepareOrRelease(
  { request, store }: Session,
  grant: Grant,
): Promise<Pick<RunContext, 'plan' | 'cgroup'>> {
  try {
    return { plan: plannerFor(request, store)(grant.lease.ttlMs), cgroup: createCgroup(request) }
  } catch (error) {
    await releaseUnstarted(grant, `exit status ${exitCodeOf(error) ?? EXIT.software}`)
    throw error
  }
}
