/** Warnings are printed even with `--quiet`: each one describes a setup that can give wrong results. */
import { explainHorizon, NOTICE_MS, RESTORING, RESTORING_MS } from '../display/horizon.js'
import type { StoreCheck } from '../jobs/store-problems.js'
import { systemEnvironment } from '../runtime/environment.js'
import type { LeaseWarning, WarningListener } from '../store.js'
import { say } from './output/output.js'

/** These report an event that can happen again, so the library decides how often they appear. */
const RECURRING = ['HOLDFAST_ALERT_DROPPED', 'HOLDFAST_JOB_DIED', 'HOLDFAST_STORE_FAILING', 'HOLDFAST_TRIGGER_EXPIRED']

const printed = new Set<string>()

/** Prints a warning about the setup only once, even if the command opens a store several times. */
export function printWarning({ code, message }: LeaseWarning): void {
  if (printed.has(message)) return
  if (!RECURRING.includes(code)) printed.add(message)
  say(`warning: ${message} [${code}]`)
}

/** Prints what the dashboard shows above the jobs. The store may report a mismatch as a warning too. */
export function printStoreCheck({ problems, dataLoss }: StoreCheck, isForList = false): void {
  for (const { hidesLeases, message } of problems)
    if (hidesLeases) printWarning({ name: 'HoldfastWarning', code: 'HOLDFAST_CONFIG_MISMATCH', message })
    else say(`warning: ${message}`)
  const agoMs = dataLoss?.agoMs ?? 0
  if (!dataLoss || agoMs >= NOTICE_MS) return
  const horizon = explainHorizon({ ...dataLoss, at: systemEnvironment().clock.wall() - agoMs })
  say(isForList && agoMs < RESTORING_MS ? `${horizon}; ${RESTORING}` : horizon)
}

/** Whether the warning explains why the store grants nothing yet, which `run` and `doctor` report themselves. */
export const describesWait = ({ code }: LeaseWarning): boolean =>
  ['HOLDFAST_RESTART_GRACE', 'HOLDFAST_STORE_UNREACHABLE', 'HOLDFAST_STORE_FAILING'].includes(code)

/** PID 1 inherits every orphaned process, and Node.js can only reap children that it spawned. */
export function checkInitProcess(warn: WarningListener): void {
  if (process.pid !== 1) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_PID_1',
    message:
      'holdfast is running as PID 1 and cannot reap orphaned processes, so zombies can accumulate. ' +
      'Start it under an init process: docker run --init, or tini -- holdfast run.',
  })
}
