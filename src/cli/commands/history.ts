import { DEFAULTS } from '../../core/options.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { EXIT, usageError } from '../exit.js'
import { describeHolding } from '../output/holdings.js'
import { formatHistory } from '../output/jobs.js'
import { print, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import { shellLine } from '../output/shell.js'
import { has, type Parsed } from '../parser/args.js'
import { describeTarget, resolveTarget, type Target } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast history`: prints or clears the runs of a job. Exits with 1 if it has no history. */
export async function history(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const [json, futureSlots] = [has(parsed, 'json'), has(parsed, 'future-slots')]
  if (futureSlots && !has(parsed, 'clear')) throw usageError('--future-slots requires --clear')
  const found = await (has(parsed, 'clear') ? clear(key, target, json, futureSlots) : report(key, target, json))
  if (found) return EXIT.ok
  const list = shellLine(['holdfast', 'jobs', ...target.args])
  const advice = storeUrlHint(key) || `; only cron, --once-per and --slot record runs; to list the jobs: ${list}`
  if (!has(parsed, 'json')) say(`${JSON.stringify(key)} has no history ${describeTarget(target)}${advice}`)
  return EXIT.no
}

async function report(key: string, target: Target, json: boolean): Promise<boolean> {
  // The holder may be what keeps the job from running.
  const [job, holding] = await withLeases(target, (leases) =>
    Promise.all([leases.history(key), json ? null : leases.inspect(key).catch(() => null)]),
  )
  if (json) await print(`${JSON.stringify(job, null, 2)}\n`)
  else if (job) {
    const more = [
      ['lease', holding ? describeHolding(holding) : undefined],
      ['store', target.location],
      ['namespace', target.namespace ?? DEFAULTS.namespace],
    ] as const
    await print(formatHistory(job, more, systemEnvironment().clock.wall(), terminalSize()?.columns ?? null))
  }
  return job !== null
}

async function clear(key: string, target: Target, json: boolean, futureSlots: boolean): Promise<boolean> {
  const cleared = await withLeases(target, (leases) => leases.clearHistory(key, { futureSlots }))
  if (json) await print(`${JSON.stringify({ key, cleared })}\n`)
  else if (cleared)
    say(`cleared the history of ${JSON.stringify(key)}; ${futureSlots ? 'past ' : ''}slots that have run stay used`)
  return cleared
}
