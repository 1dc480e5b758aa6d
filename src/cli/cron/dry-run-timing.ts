/** Makes the checks of `--ttl` and the other durations that `cron` makes at its start. It contacts no server. */
import { DEFAULTS } from '../../core/options.js'
import { errorMessage } from '../../util/error-message.js'
import { say } from '../output/output.js'
import type { Parsed } from '../parser/args.js'
import { pickFlags, readFlags } from '../parser/flags.js'
import { assertStoreSupports, createPlan, createPlanner, type Durations } from '../run/plan.js'
import { RUN_FLAGS } from '../specs/run.js'
import { STORE_FLAGS } from '../specs/spec.js'
import { maxTtlAdvice, openStore, resolveTarget } from '../stores/target.js'

/** The service may have another environment, so neither `HOLDFAST_STORE` nor its absence fails the dry run. */
export async function checkTiming(parsed: Parsed): Promise<void> {
  const flags = readFlags(parsed, pickFlags(RUN_FLAGS, 'ttlMs', 'graceMs', 'lockDelayMs', 'minHoldMs'))
  const { ttlMs = DEFAULTS.ttlMs, graceMs, lockDelayMs = DEFAULTS.lockDelayMs, minHoldMs = 0 } = flags
  const durations = { ttlMs, graceMs, lockDelayMs, minHoldMs }
  createPlan(ttlMs, graceMs)
  if (readFlags(parsed, STORE_FLAGS).urls?.length) await checkAgainstStore(parsed, durations)
  else if (process.env.HOLDFAST_STORE && process.env.HOLDFAST_STORE !== process.env.HOLDFAST_DEFAULT_FILE)
    await checkAgainstStore(parsed, durations).catch((error: unknown) =>
      say(`note: cron would not start on the store in HOLDFAST_STORE: ${errorMessage(error)}`),
    )
  else say('note: without --dry-run, cron starts only with --store or HOLDFAST_STORE')
}

async function checkAgainstStore(parsed: Parsed, durations: Durations): Promise<void> {
  const open = async () => {
    const target = resolveTarget(parsed)
    return { store: await openStore(target), advice: maxTtlAdvice(target) }
  }
  // A dry run needs no store, so its host may lack the driver or the files that the URL names.
  const opened = await open().catch(() => undefined)
  if (!opened) return
  try {
    assertStoreSupports(durations, opened.store, opened.advice)
    createPlanner(durations, opened.store.traits, opened.advice)
  } finally {
    await opened.store.close()
  }
}
