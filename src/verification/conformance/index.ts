import { AssertionError } from 'node:assert'
import type { StoreTraits } from '../../store.js'
import type { Check } from './check.js'
import { acquireChecks } from './checks/acquire.js'
import { adoptionChecks } from './checks/adoption.js'
import { ambiguityChecks } from './checks/ambiguity.js'
import { cancellationChecks } from './checks/cancellation.js'
import { contentionChecks } from './checks/contention.js'
import { deathChecks } from './checks/death.js'
import { expiryChecks } from './checks/expiry.js'
import { fencingChecks } from './checks/fencing.js'
import { freeKeyChecks } from './checks/free-keys.js'
import { handoverChecks } from './checks/handover.js'
import { isolationChecks } from './checks/isolation.js'
import { listingChecks } from './checks/listing.js'
import { namesChecks } from './checks/names.js'
import { orderChecks } from './checks/order.js'
import { readAheadChecks } from './checks/read-ahead.js'
import { recordChecks } from './checks/records.js'
import { releaseChecks } from './checks/release.js'
import { renewChecks } from './checks/renew.js'
import { revokeChecks } from './checks/revoke.js'
import { traitsChecks } from './checks/traits.js'
import { watchChecks } from './checks/watch.js'
import { CheckContext, InconclusiveError } from './context.js'
import type { Harness, Skip } from './harness.js'

export type { Harness, LossyLink, Skip, TestFunction } from './harness.js'

const checks: readonly Check[] = [
  ...acquireChecks,
  ...renewChecks,
  ...releaseChecks,
  ...expiryChecks,
  ...fencingChecks,
  ...contentionChecks,
  ...ambiguityChecks,
  ...cancellationChecks,
  ...isolationChecks,
  ...namesChecks,
  ...revokeChecks,
  ...listingChecks,
  ...freeKeyChecks,
  ...watchChecks,
  ...orderChecks,
  ...handoverChecks,
  ...recordChecks,
  ...readAheadChecks,
  ...adoptionChecks,
  ...deathChecks,
  ...traitsChecks,
]

/** The tests that the suite has registered, and those that it has left out. */
export interface Registered {
  /** The checks that were registered, in order. */
  readonly tests: readonly string[]
  readonly skipped: readonly Skip[]
  /** The checks that need a trait or a harness function that is missing. */
  readonly notApplicable: readonly string[]
}

/**
 * Registers one test for each property that a store declares through its traits and methods. It opens a client to read
 * them, so await it before the test runner starts.
 *
 * @throws If a skipped check is unknown or has no reason.
 * @example
 * ```ts
 * import { test } from 'node:test'
 * import { setTimeout as wait } from 'node:timers/promises'
 * import { conformance } from 'holdfast/conformance'
 * import { sqliteStore } from 'holdfast/sqlite'
 *
 * await conformance({
 *   name: 'sqlite',
 *   test,
 *   wait,
 *   open: async () => sqliteStore({ path: 'test.db' }),
 * })
 * ```
 */
export async function conformance(harness: Harness): Promise<Registered> {
  const reasons = new Map(harness.skip?.map(({ test, reason }) => [test, reason]))
  validateSkips(reasons)
  const store = await harness.open()
  const applicable = checks.filter((check) => check.applies?.(store, harness) ?? true)
  const { traits } = store
  await store.close()

  const tests: string[] = []
  const skipped: Skip[] = []
  for (const check of applicable) {
    const name = `${harness.name}: ${check.name}`
    async function run(): Promise<void> {
      const note = await runCheck(check, harness, traits)
      // biome-ignore lint/complexity/noArguments: some runners take a declared parameter for a callback or fixture
      if (note) arguments[0]?.diagnostic?.(note)
    }
    const reason = reasons.get(check.name)
    if (reason === undefined) {
      tests.push(check.name)
      harness.test(name, run)
    } else {
      skipped.push({ test: check.name, reason })
      harness.test.skip?.(`${name} (skipped: ${reason})`, run)
    }
  }
  const notApplicable = checks.filter((check) => !applicable.includes(check)).map((check) => check.name)
  return { tests, skipped, notApplicable }
}

/** The names of all checks, for use in `Harness.skip`. */
export const checkNames: readonly string[] = checks.map((check) => check.name)

const MAX_TTL_FACTOR = 16

/** Runs a check and returns its note. An inconclusive check runs again with twice the TTL; other failures are final. */
async function runCheck(check: Check, harness: Harness, traits: StoreTraits): Promise<string | undefined> {
  for (let ttlFactor = 1; ; ttlFactor *= 2) {
    const context = new CheckContext(harness, traits, ttlFactor)
    try {
      await check.run(context)
      return context.note
    } catch (error) {
      if (check.invariant && error instanceof AssertionError) prefixMessage(error, `${check.invariant}: `)
      if (!(error instanceof InconclusiveError) || ttlFactor === MAX_TTL_FACTOR) throw error
    } finally {
      await context.close()
    }
  }
}

/** Some test runners print the message, and others the stack. */
function prefixMessage(error: Error, prefix: string): void {
  const { message, stack = '' } = error
  error.message = prefix + message
  error.stack = stack.replace(message, () => error.message)
}

function validateSkips(reasons: ReadonlyMap<string, string>): void {
  for (const [test, reason] of reasons) {
    if (!checkNames.includes(test)) throw new Error(`skip: ${JSON.stringify(test)} is not a check of this suite`)
    if (reason.trim() === '') throw new Error(`skip: ${JSON.stringify(test)} needs a reason`)
  }
}
