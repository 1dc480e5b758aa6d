import type { Environment } from '../../runtime/environment.js'
import type { Claim, Key, Store } from '../../store.js'

/** Registers one test, as `test` of `node:test`, Vitest, Jest or Mocha does. */
export interface TestFunction {
  (name: string, run: () => Promise<void>): unknown
  /** Reports a test as skipped. Without it, skipped checks appear only in the result of `conformance()`. */
  readonly skip?: (name: string, run: () => Promise<void>) => unknown
}

/** Connects the suite to a backend and a test runner. */
export interface Harness {
  /** The prefix of every test name. */
  readonly name: string
  /** The test runner's function that registers a test, such as `test` from `node:test`. */
  readonly test: TestFunction
  /** Opens a new, independent client of the same backend. The suite closes it. */
  open(): Promise<Store>
  /** Advances the backend's time, by sleeping or by moving a virtual clock. Calls never overlap. */
  wait(ms: number): Promise<void>
  /**
   * Reads a key directly from the backend, bypassing the store. Returns `null` if the key is free. Includes `owner` and
   * `fence` if they are known; `owner: null` denotes a tombstone.
   */
  truth?(key: Key): Promise<{ readonly owner?: string | null; readonly fence?: bigint } | null>
  /**
   * Acquires the claim in a child process, kills it with SIGKILL, and resolves when it has exited. An empty `life.pids`
   * stands for the PID of that process. Omit it for in-process stores.
   */
  kill?(claim: Claim): Promise<void>
  /** How long the key may remain taken after `kill`, in ms. Set it if the backend detects dead holders. */
  readonly deathSeenWithinMs?: number
  /**
   * Opens a client whose connection can drop replies after the backend has executed the request. By default a wrapper
   * discards the result. A TCP proxy also tests how the client handles the loss.
   */
  lostReply?(): Promise<LossyLink>
  /**
   * Whether `inspect` and `list` may show an estimate instead of the holder's token, as a quorum does. An estimate must
   * set `fenceIsEstimate`, and rise with the grants of a key. If this is omitted, such an estimate passes, and
   * `node:test` shows a note about it.
   */
  readonly fenceEstimates?: boolean
  /** Checks to skip, by their names in `checkNames`, each with a reason. An unknown name is an error. */
  readonly skip?: readonly Skip[]
  /**
   * The TTL of leases whose expiry a check waits for, in ms. Default 400, or the store's minimum. If a stall outlasts
   * such a lease, the check runs again with twice the TTL, at most four times.
   */
  readonly ttlMs?: number
  /** How long after its expiry the backend may take to free a key, in ms. Default 100. */
  readonly slackMs?: number
  /** The clock and randomness of the tests and of the core under test. Default: the system's. */
  readonly environment?: Environment
}

/** A test that the suite leaves out, with the reason. */
export interface Skip {
  readonly test: string
  readonly reason: string
}

/** A client of the store whose connection the suite can break and repair. */
export interface LossyLink {
  readonly store: Store
  /** Starts dropping replies. Requests are still delivered. */
  lose(): void
  /** Stops dropping replies. */
  heal(): void
}
