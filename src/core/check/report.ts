/** The errors and warnings of `leases.check()`. */

import { StoreUnavailableError } from '../../errors.js'
import type { Finding, Store } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import { formatMs } from '../../util/message-style.js'
import { explainTimeout } from '../../util/timeout-error.js'
import type { GraceFinding } from '../../util/trial.js'
import type { Warn } from '../../util/warnings.js'
import { unavailableError } from '../messages.js'
import { CallTimeoutError } from '../store-errors.js'
import { classifySilence } from '../wake-up.js'
import type { Trial } from './examine.js'

const SILENCE_REMEDY =
  'Check the host, the port and any firewall. If the server needs longer to wake up, pass a higher timeoutMs to check()'

/** Adds a remedy to the last failure. `limitMs` is set if the time is up, and there may then be no failure yet. */
export function finalError(store: Store, failure: unknown, limitMs?: number): unknown {
  const error =
    failure ?? unavailableError(store, 'be checked', new CallTimeoutError(limitMs ?? 0, explainTimeout(store)))
  if (!(error instanceof StoreUnavailableError) || error.code !== 'ERR_LEASE_UNAVAILABLE') return error
  const { message, errors, cause } = error
  const isSilent = classifySilence(cause) === 'unexplained' && store.traits.scope === 'network'
  const remedy = isSilent && SILENCE_REMEDY
  const effort = failure && limitMs && `The check gave up after ${formatMs(limitMs)}`
  const text = [message.replace(/\.$/, ''), effort, remedy].filter(Boolean).join('. ')
  return new StoreUnavailableError(text, { errors }, { cause })
}

export function describeDelay(store: Store, failure: unknown, limitMs: number): string {
  const explanation = explainTimeout(store)
  const silence = `${store.location ?? store.name} is not responding${explanation ? `: ${explanation}` : ''}`
  const advice = failure || explanation ? '' : ' Unless the server is waking up, check the host, port and firewall.'
  return `${failure ? errorMessage(failure) : silence}. check() keeps trying for up to ${formatMs(limitMs)}.${advice}`
}

/** Warns of the grace period, and of each finding of which the store has not warned. Returns all findings. */
export function reportFindings(
  store: Store,
  warn: Warn,
  found: readonly GraceFinding[],
  grace: Extract<Trial, { kind: 'not-ready' }> | undefined,
): Finding[] {
  const findings = [...found]
  // A custom store has only its wording.
  const isMarked = found.some(({ restartGrace }) => restartGrace)
  const isAboutGrace = ({ level, message, restartGrace }: GraceFinding) =>
    isMarked ? restartGrace : level === 'warning' && /not ready|grants no leases/.test(message)
  if (grace?.graceWarning) {
    warn('HOLDFAST_RESTART_GRACE', grace.graceWarning)
    if (!findings.some(isAboutGrace)) findings.push({ level: 'warning', message: grace.graceWarning })
    if (!grace.wasTried) {
      const message = 'no lease could be tried during the restart grace period; check again when it has ended'
      findings.push({ level: 'warning', message: `${store.location ?? store.name}: ${message}` })
    }
  }
  const given: string[] = []
  store.onWarning?.(({ message }) => given.push(message))()
  for (const finding of findings) {
    const { level, message } = finding
    if (level !== 'warning' || (grace && isAboutGrace(finding))) continue
    // A warning can begin with another form of the store's location.
    const text = message.slice(message.indexOf(': ') + 1).trim()
    // Durations and counts differ from one check to the next, but addresses do not.
    const cause = message.replace(/(?<= )\d+(?= )/g, '')
    if (!given.some((warning) => warning.includes(text))) warn('HOLDFAST_CHECK', message, cause)
  }
  return findings
}
