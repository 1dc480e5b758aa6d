import type { Entry } from './contestant.js'
import { holdfast, holdfastNodeRedis, holdfastRun } from './holdfast.js'
import { POSTGRES } from './postgres.js'
import { raw, rawPipelined } from './raw.js'
import { rawQueue } from './raw-queue.js'
import { redisSemaphore } from './redis-semaphore.js'
import { redlock4, redlock5, sesamecare } from './redlock.js'
import { redlockUniversal } from './redlock-universal.js'

/** The Redis contestants, keyed by their `--only` names, in table order. */
export const CONTESTANTS = {
  raw,
  'raw-queue': rawQueue,
  holdfast,
  'holdfast-run': holdfastRun,
  'holdfast-node-redis': holdfastNodeRedis,
  'raw-pipelined': rawPipelined,
  'redlock-4': redlock4,
  'redlock-5': redlock5,
  sesamecare,
  'redis-semaphore': redisSemaphore,
  'redlock-universal': redlockUniversal,
} as const satisfies Record<string, Entry>

export type Id = keyof typeof CONTESTANTS

/** The contestants for all stores. */
export const ALL_CONTESTANTS = { ...CONTESTANTS, ...POSTGRES }
export type AnyId = keyof typeof ALL_CONTESTANTS
