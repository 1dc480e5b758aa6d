import { MAX_MS, type TryAcquireOptions } from '../../core/options.js'
import type { OptionTable } from '../../util/option-table.js'
import * as check from '../../util/validate.js'
import type { ElectOptions } from '../election/election.js'
import { MAX_KEYS } from './roster-format.js'

/** The options of `distribute()`. Those of an election apply to each key. */
export interface DistributeOptions extends Pick<TryAcquireOptions, 'ttlMs' | 'label'>, Pick<ElectOptions, 'drainMs'> {
  /** Stops this replica's part, like `stop()`. */
  readonly signal?: AbortSignal
  /** The most keys that this replica takes, even if others then have no owner. Default: no limit. */
  readonly maxKeys?: number
  /**
   * How often the function that returns the keys is called. Default 10,000. While other replicas report changes, it
   * can be called once a second. After an error or a first empty answer, it is called again within ten seconds.
   */
  readonly refreshMs?: number
  /**
   * How long a replica may have more than its share before it gives up working keys. `Infinity` turns such moves off.
   * Free keys are taken at once in either case. Default 15,000.
   */
  readonly rebalanceAfterMs?: number
  /** Receives the errors of a key's function, and without `key`, those of the list. The default is a warning. */
  readonly onError?: (error: unknown, key?: string) => void
}

export const DISTRIBUTE_RULES = {
  ttlMs: {},
  label: {},
  signal: {},
  drainMs: { check: (name, value) => check.duration(name, value, MAX_MS) },
  maxKeys: {
    default: MAX_KEYS,
    check: (name, value) => value === Infinity || check.integer(name, value, [1, Number.MAX_SAFE_INTEGER]),
  },
  refreshMs: { default: 10_000, check: (name, value) => check.positiveDuration(name, value, MAX_MS) },
  rebalanceAfterMs: {
    default: 15_000,
    check: (name, value) => value === Infinity || check.duration(name, value, MAX_MS, 0, ', or Infinity'),
  },
  onError: { check: check.callable },
} satisfies OptionTable<DistributeOptions>

export const DISTRIBUTE_OPTIONS = /* @__PURE__ */ Object.keys(DISTRIBUTE_RULES)
