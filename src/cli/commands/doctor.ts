import { existsSync } from 'node:fs'
import { clockTime } from '../../display/wall-time.js'
import { StoreUnavailableError, StoreUnsafeError } from '../../errors.js'
import type { Leases } from '../../leases.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Finding, Probe, StoreTraits } from '../../store.js'
import { formatDuration } from '../../util/format-duration.js'
import { EXIT } from '../exit.js'
import { describeGuarantees, describeLockKind } from '../output/guarantees.js'
import { print, printable } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { leaseFilePath, resolveTarget, type Target } from '../stores/target.js'
import { withLeases } from './common.js'

/** The result of acquiring a trial lease. */
interface Trial {
  /** `none` means that the trial was skipped. */
  readonly kind: 'granted' | 'not-ready' | 'unavailable' | 'unsafe' | 'none'
  /** The store's error message, if the trial failed. */
  readonly message?: string
  /** Set only for `not-ready`. */
  readonly retryAfterMs?: number
}

/** A finding with one extra level: `unavailable` means that the store rejects acquisitions indefinitely. */
interface DoctorFinding extends Omit<Finding, 'level'> {
  readonly level: Finding['level'] | 'unavailable'
}

interface Report {
  readonly target: Target
  readonly probe: Probe
  readonly trial: Trial
  readonly findings: readonly DoctorFinding[]
}

/**
 * `holdfast doctor`: prints the store's guarantees and findings. Exits with 78 if it is unsafe, or 69 if unavailable.
 */
export async function doctor(parsed: Parsed): Promise<number> {
  const target = resolveTarget(parsed)
  const { probe, trial } = await examine(target)
  const findings = [...probe.findings, ...(await collectTrialFindings(target, trial))]
  const report = { target, probe, trial, findings }
  await print(has(parsed, 'json') ? `${JSON.stringify(toJson(report), null, 2)}\n` : formatReport(report))
  return trial.kind === 'unsafe' ? EXIT.unsafe : trial.kind === 'unavailable' ? EXIT.unavailable : EXIT.ok
}

/** Probes the store and tries to acquire a lease. Rejects if the store does not respond. */
function examine(target: Target): Promise<Pick<Report, 'probe' | 'trial'>> {
  return withLeases(target, async (leases, store) => {
    const probe = await store.probe({ signal: new AbortController().signal, namespace: target.namespace })
    if (probe.findings.some(({ level }) => level === 'unsafe')) return { probe, trial: { kind: 'unsafe' } }
    // Never create a lease file: if root ran doctor, the jobs' user could not write to it.
    const path = leaseFilePath(target)
    if (path !== null && !existsSync(path)) return { probe, trial: { kind: 'none' } }
    return { probe, trial: await runTrial(leases) }
  })
}

/** Detects problems that a probe misses, such as full memory, missing privileges or exhausted fencing tokens. */
async function runTrial(leases: Leases): Promise<Trial> {
  // A random key cannot conflict with jobs or with a concurrent doctor.
  const key = `doctor-trial-${systemEnvironment().random.id().slice(0, 8)}`
  try {
    const lease = await leases.tryAcquire(key, { heartbeat: false })
    // `withLeases` waits for the release, with a timeout in case the store hangs.
    void lease?.release()
    return { kind: 'granted' }
  } catch (error) {
    if (error instanceof StoreUnsafeError) return { kind: 'unsafe', message: error.message }
    if (!(error instanceof StoreUnavailableError)) throw error
    const { message, retryAfterMs } = error
    return retryAfterMs === undefined ? { kind: 'unavailable', message } : { kind: 'not-ready', message, retryAfterMs }
  }
}

/** Reports failed trials. Quorum members are also tried separately, since a working majority hides their failures. */
async function collectTrialFindings(target: Target, { kind, message }: Trial): Promise<readonly DoctorFinding[]> {
  // A quorum's error already includes the error of each member.
  if (kind === 'unsafe' || kind === 'unavailable') return message === undefined ? [] : [{ level: kind, message }]
  if (target.members.length === 1) return []
  const trials = target.members.map(async (member) => {
    // The quorum's probe has already reported members that are unreachable or unsafe.
    const examined = await examine({ ...target, members: [member] }).catch(() => null)
    const { kind, message } = examined?.trial ?? {}
    // The quorum's own probes are too brief to check the records.
    if (message === undefined || kind === 'not-ready')
      return examined?.probe.findings.filter(({ topic }) => topic === 'records') ?? []
    return [{ level: 'warning', message: `${message}; this member has no vote` } as const]
  })
  return (await Promise.all(trials)).flat()
}

/** `run` cannot use a quorum of session-based stores, because its watchdog cannot keep several sessions open. */
const listGuarantees = ({ members }: Target, traits: StoreTraits): string[] => [
  ...describeGuarantees(traits, traits.detachable || members.length === 1),
  ...describeLockKind(members),
]

const toJson = ({ target, probe: { traits, version }, trial: { kind, retryAfterMs }, findings }: Report) => ({
  store: target.location,
  version,
  safe: kind !== 'unsafe',
  trial: kind,
  retryAfterMs,
  promise: listGuarantees(target, traits),
  findings,
  traits,
})

const ORDER: readonly DoctorFinding['level'][] = ['unsafe', 'unavailable', 'warning', 'info']

function formatReport({ target, probe: { traits, version }, trial, findings }: Report): string {
  const title = version === undefined ? target.location : `${target.location}, version ${version}`
  const promise = listGuarantees(target, traits).map((line) => `  ${line}`)
  const sorted = [...findings].sort((a, b) => ORDER.indexOf(a.level) - ORDER.indexOf(b.level))
  const lines = sorted.map(({ level, message }) => `  ${level}: ${message}`)
  return [title, '', `${guaranteesHeading(trial)}:`, ...promise, '', findingsHeading(trial, lines.length > 0), ...lines]
    .map((line) => `${printable(line)}\n`)
    .join('')
}

function guaranteesHeading({ kind, retryAfterMs = 0 }: Trial): string {
  if (kind === 'not-ready') {
    const readyAt = clockTime(systemEnvironment().clock.wall() + retryAfterMs)
    return `not ready until ${readyAt}, for another ${formatDuration(retryAfterMs)}; guarantees after that`
  }
  return kind === 'unsafe' || kind === 'unavailable' ? 'guarantees once the problems are fixed' : 'guarantees'
}

function findingsHeading({ kind }: Trial, hasFindings: boolean): string {
  if (kind === 'unsafe') return 'this store is unsafe for leases:'
  if (kind === 'unavailable') return 'this store cannot grant leases:'
  return hasFindings ? 'findings:' : 'no problems found'
}
