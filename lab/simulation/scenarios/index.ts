import { clockJump, clockJumpAllHeld, clockJumpMonotonic, clockJumpNoticed } from './clocks.js'
import { clockDrift } from './drift.js'
import { noAutomaticRelease } from './expiry.js'
import { fencesWithoutConsensus } from './fences.js'
import { orderOfUse } from './order.js'
import { pauseAfterCheck, pauseBeforeCheck, slowReplies } from './pauses.js'
import { readersAndWriters } from './read-write.js'
import { lockDelay, noLockNeeded } from './resources.js'
import { restartAtOnce, restartDelayed, restartDelayedClockJump, restartFromDisk } from './restarts.js'
import type { Scenario } from './scenario.js'
import { randomToken, randomTokenLatecomer } from './tokens.js'

export type { Finding, Scenario, Tampering } from './scenario.js'

/** The experiments for the Redlock debate. `docs/concepts/redlock-safety.md` discusses each one. */
export const REDLOCK_SCENARIOS: readonly Scenario[] = [
  pauseAfterCheck,
  pauseBeforeCheck,
  slowReplies,
  clockJump,
  clockJumpAllHeld,
  clockJumpNoticed,
  clockJumpMonotonic,
  clockDrift,
  restartAtOnce,
  restartFromDisk,
  restartDelayed,
  restartDelayedClockJump,
  fencesWithoutConsensus,
  randomToken,
  randomTokenLatecomer,
  orderOfUse,
  noAutomaticRelease,
  noLockNeeded,
  lockDelay,
]

/** The experiments for the Redlock debate, and one for read-write leases. */
export const SCENARIOS: readonly Scenario[] = [...REDLOCK_SCENARIOS, readersAndWriters]
