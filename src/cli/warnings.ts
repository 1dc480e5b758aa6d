/** Warnings are printed even with `--quiet`: each one describes a setup that can give wrong results. */
import { DEFAULTS } from '../core/options.js'
import { shellWord } from '../display/shell.js'
import type { StoreProblem } from '../jobs/store-problems.js'
import type { LeaseWarning, WarningListener } from '../store.js'
import { say } from './output/output.js'
import { storeUrlHint } from './stores/url-hint.js'

/** These report an event that can happen again, so the library decides how often they appear. */
const RECURRING = ['HOLDFAST_ALERT_DROPPED', 'HOLDFAST_JOB_DIED', 'HOLDFAST_STORE_FAILING', 'HOLDFAST_TRIGGER_EXPIRED']

const printed = new Set<string>()

/** Prints a warning about the setup only once, even if the command opens a store several times. */
export function printWarning({ code, message }: LeaseWarning): void {
  if (printed.has(message)) return
  if (!RECURRING.includes(code)) printed.add(message)
  say(`warning: ${message} [${code}]`)
}

/** Prints what the dashboard shows in its banner. The store may report a mismatch as a warning too. */
export function printStoreProblems(problems: readonly StoreProblem[]): void {
  for (const { hidesLeases, message } of problems)
    if (hidesLeases) printWarning({ name: 'HoldfastWarning', code: 'HOLDFAST_CONFIG_MISMATCH', message })
    else say(`warning: ${message}`)
}

/** Whether the warning explains why the store grants nothing yet, which `run` and `doctor` report themselves. */
export const describesWait = ({ code }: LeaseWarning): boolean =>
  ['HOLDFAST_RESTART_GRACE', 'HOLDFAST_STORE_UNREACHABLE', 'HOLDFAST_STORE_FAILING'].includes(code)

/** Warns about names that probably select other locks than the user intends. Correcting them would move locks. */
export function checkNames(namespace: string | undefined, key: string | undefined, warn: WarningListener): void {
  checkNestedNamespace(namespace, warn)
  checkNamespaceVariable(namespace, warn)
  checkLineEnding(key, warn)
  checkUrlAsKey(key, warn)
}

function checkUrlAsKey(key: string | undefined, warn: WarningListener): void {
  const hint = storeUrlHint(key ?? '')
  if (!hint) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_URL_AS_KEY',
    message: `the key looks like a store URL. It selects no store, and is saved with any password in it${hint}.`,
  })
}

function checkNamespaceVariable(namespace: string | undefined, warn: WarningListener): void {
  const ignored = process.env.HOLDFAST_NAMESPACE
  if (namespace !== undefined || !ignored || ignored === DEFAULTS.namespace) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_NAMESPACE_IGNORED',
    message:
      'HOLDFAST_NAMESPACE is ignored, so this call uses the default namespace. ' +
      `Pass --namespace=${shellWord(ignored)} or --namespace=${DEFAULTS.namespace}.`,
  })
}

export function checkLineEnding(name: string | undefined, warn: WarningListener): void {
  if (!name?.endsWith('\r')) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_CARRIAGE_RETURN',
    message:
      `the key ${JSON.stringify(name)} ends with a carriage return, so it does not exclude holders that use ` +
      `${JSON.stringify(name.slice(0, -1))}. Convert the script or file that sets it from CRLF to LF line endings.`,
  })
}

/** A nested call inherits the store but not the namespace. */
function checkNestedNamespace(namespace: string | undefined, warn: WarningListener): void {
  const parent = process.env.HOLDFAST_PARENT_NAMESPACE
  if (namespace !== undefined || !parent || parent === DEFAULTS.namespace) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_NESTED_NAMESPACE',
    message:
      `this call uses the default namespace, but the enclosing holdfast run uses ${JSON.stringify(parent)}. ` +
      `Namespaces are not inherited: pass --namespace=${shellWord(parent)} or --namespace=${DEFAULTS.namespace}.`,
  })
}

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
