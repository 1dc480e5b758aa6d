import { systemEnvironment } from '../../runtime/environment.js'
import type { Finding, Probe, StoreTraits } from '../../store.js'
import { has, type Parsed } from '../parser/args.js'
import { EXIT } from '../exit.js'
import { formatDuration } from '../output/duration.js'
import { print, printable } from '../output/output.js'
import { promiseOf } from '../output/promise.js'
import { clockTime } from '../output/wall-time.js'
import { type Target, targetOf } from '../stores/target.js'
import { examine, type Trial } from './examination.js'

/** `unavailable`: it grants nothing, and nobody knows for how long. */
interface Found extends Omit<Finding, 'level'> {
  readonly level: Finding['level'] | 'unavailable'
}

interface Report {
  readonly target: Target
  readonly probe: Probe
  readonly trial: Trial
  readonly found: readonly Found[]
}

/** `holdfast doctor`: what the store promises, what breaks that, and whether it grants: 78 or 69 when it does not. */
export async function doctor(parsed: Parsed): Promise<number> {
  const target = targetOf(parsed)
  const { probe, trial } = await examine(target)
  const found = [...probe.findings, ...(await refusals(target, trial))]
  const report = { target, probe, trial, found }
  await print(has(parsed, 'json') ? `${JSON.stringify(asJson(report), null, 2)}\n` : asText(report))
  return trial.kind === 'unsafe' ? EXIT.unsafe : trial.kind === 'unavailable' ? EXIT.unavailable : EXIT.ok
}

/** Who does not grant. Where a quorum does, a minority may not, which nobody would hear of before the next failure. */
async function refusals(target: Target, { kind, message }: Trial): Promise<readonly Found[]> {
  // That of a quorum has what each member said.
  if (kind === 'unsafe' || kind === 'unavailable') return message === undefined ? [] : [{ level: kind, message }]
  if (target.members.length === 1) return []
  const trials = target.members.map(async (member) => {
    // Of one that does not answer, or says itself that it is unsafe, the quorum has told.
    const examined = await examine({ ...target, members: [member] }).catch(() => null)
    const { kind, message } = examined?.trial ?? {}
    if (message === undefined || kind === 'not-ready') return []
    return [{ level: 'warning', message: `${message}; so it has no vote` } as const]
  })
  return (await Promise.all(trials)).flat()
}

/** What stands behind several servers ends with a session of each, which only this process can hold. */
const promised = ({ members }: Target, traits: StoreTraits): string[] =>
  promiseOf(traits, traits.detachable || members.length === 1)

const asJson = ({ target, probe: { traits, version }, trial: { kind, retryAfterMs }, found }: Report) => ({
  store: target.place,
  version,
  safe: kind !== 'unsafe',
  trial: kind,
  retryAfterMs,
  promise: promised(target, traits),
  findings: found,
  traits,
})

const ORDER: readonly Found['level'][] = ['unsafe', 'unavailable', 'warning', 'info']

function asText({ target, probe: { traits, version }, trial, found }: Report): string {
  const about = version === undefined ? target.place : `${target.place}, version ${version}`
  const promise = promised(target, traits).map((line) => `  ${line}`)
  const sorted = [...found].sort((a, b) => ORDER.indexOf(a.level) - ORDER.indexOf(b.level))
  const lines = sorted.map(({ level, message }) => `  ${level}: ${message}`)
  return [about, '', `${opening(trial)}:`, ...promise, '', verdict(trial, lines.length > 0), ...lines]
    .map((line) => `${printable(line)}\n`)
    .join('')
}

function opening({ kind, retryAfterMs = 0 }: Trial): string {
  if (kind === 'not-ready') {
    const readyAt = clockTime(systemEnvironment().clock.wall() + retryAfterMs)
    return `it grants nothing until ${readyAt}, for another ${formatDuration(retryAfterMs)}; from then on it promises`
  }
  return kind === 'unsafe' || kind === 'unavailable' ? 'it would promise' : 'it promises'
}

function verdict({ kind }: Trial, hasFound: boolean): string {
  if (kind === 'unsafe') return 'must not be used for leases as it is:'
  if (kind === 'unavailable') return 'grants nothing as it is:'
  return hasFound ? 'found:' : 'nothing found that weakens it'
}
