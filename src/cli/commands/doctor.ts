import { existsSync } from 'node:fs'
import { adapterFor } from '../../connect/store-url.js'
import { CALL_TIMEOUT_MS, defaultLimitMs } from '../../core/check/check.js'
import { type Examination, probeStore, runTrial, unsafeFindings } from '../../core/check/examine.js'
import { findingsWithMembers } from '../../core/check/members.js'
import { DEFAULTS } from '../../core/options.js'
import { clockTime } from '../../display/wall-time.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Finding, Probe, Store, StoreTraits } from '../../store.js'
import { NEVER_CANCELLED } from '../../util/cancellation.js'
import { formatDuration } from '../../util/format-duration.js'
import type { GraceFinding } from '../../util/trial.js'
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
  const examined = await examine(target)
  const report = { target, ...examined, findings: [...examined.findings, ...noteOnNamespace(target)] }
  const { trial } = report
  await print(has(parsed, 'json') ? `${JSON.stringify(toJson(report), null, 2)}\n` : formatReport(report))
  return trial.kind === 'unsafe' ? EXIT.unsafe : trial.kind === 'unavailable' ? EXIT.unavailable : EXIT.ok
}

/** Probes the store and tries a lease. Rejects if the store does not respond. */
function examine(target: Target): Promise<Omit<Report, 'target'>> {
  return withLeases(target, async (_, store) => {
    const examination = examinationOf(target, store)
    const probe = await probeStore({ ...examination, timeoutMs: defaultLimitMs(store) })
    const { findings } = probe
    if (unsafeFindings(probe).length > 0) return { probe, findings, trial: { kind: 'unsafe' } }
    // Never create a lease file: if root ran doctor, the jobs' user could not write to it.
    const path = leaseFilePath(target)
    if (path !== null && !existsSync(path)) return { probe, findings, trial: { kind: 'none' } }
    const trial = await runTrial(examination)
    // A quorum's error already includes the error of each member.
    if (!('findings' in trial))
      return { probe, trial, findings: [...findings, { level: trial.kind, message: trial.error.message }] }
    const all = { findings: [...(await findingsWithMembers(examination, probe)), ...trial.findings] }
    // Only a request for a lease reveals some waits, such as the one after a promotion.
    if (trial.kind === 'not-ready' && trial.graceWarning && !findings.some((each: GraceFinding) => each.restartGrace))
      all.findings.push({ level: 'warning', message: trial.graceWarning })
    return { probe, trial: unsafeFindings(all).length > 0 ? { kind: 'unsafe' } : trial, ...all }
  })
}

function noteOnNamespace({ members: [member], namespace = DEFAULTS.namespace }: Target): Finding[] {
  const message = member && namespace !== DEFAULTS.namespace && adapterFor(member).namespaceNote
  return message ? [{ level: 'info', message }] : []
}

function examinationOf({ namespace = DEFAULTS.namespace }: Target, store: Store): Examination {
  const environment = systemEnvironment()
  // Kubernetes would keep the Lease for good if its name were plain, which the underscore prevents.
  const key = { namespace, name: `doctor-trial-${environment.random.id().slice(0, 8)}_` }
  const ttlMs = Math.min(DEFAULTS.ttlMs, store.traits.ttlMaxMs)
  const terms = { key, ttlMs, lockDelayMs: 0, fenceFloor: 0n, label: DEFAULTS.label(), life: { pids: [process.pid] } }
  return { store, environment, terms, timeoutMs: CALL_TIMEOUT_MS, signal: NEVER_CANCELLED }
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
