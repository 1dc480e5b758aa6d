import { constants } from 'node:os'
import { InputError } from '../connect/input-error.js'
import { LeaseError, StoreError, StoreUnsafeError } from '../errors.js'

/** Exit codes follow sysexits.h and shell conventions. `specs/exit-codes.ts` describes each one. */
export const EXIT = {
  ok: 0,
  /** A negative result: the key is free, the user declined, or the simulator found a violation. */
  no: 1,
  usage: 64,
  unavailable: 69,
  /** A bug in holdfast. */
  software: 70,
  /** Data could not be written to stdout. */
  output: 74,
  /** The key is still held, or the store is still not ready, when the wait ends. */
  held: 75,
  lost: 76,
  unsafe: 78,
  notExecutable: 126,
  notFound: 127,
} as const

/** Returns the exit code that a shell reports for a process killed by the given signal. */
export const signalExitCode = (number: number): number => 128 + number

/** Returns a signal's name, such as `SIGTERM` for 15. */
export const signalName = (number: number): string =>
  Object.entries(constants.signals).find(([, each]) => each === number)?.[0] ?? `signal ${number}`

/** An error with an exit code. The message is a single line and includes the remedy. */
export class CliError extends Error {
  readonly exitCode: number
  constructor(message: string, options: ErrorOptions & { readonly exitCode: number }) {
    super(message, options)
    this.name = 'CliError'
    this.exitCode = options.exitCode
  }
}

/** Several mistakes, which are printed one to a line. */
export class UsageErrors extends CliError {
  readonly lines: readonly string[]
  constructor(lines: readonly string[]) {
    super(lines.join('; '), { exitCode: EXIT.usage })
    this.lines = lines
  }
}

export const usageError = (message: string, options: ErrorOptions = {}): CliError =>
  new CliError(message, { ...options, exitCode: EXIT.usage })

const BY_CODE: Record<string, number> = {
  ERR_LEASE_HELD: EXIT.held,
  ERR_LEASE_NOT_READY: EXIT.held,
  ERR_LEASE_UNAVAILABLE: EXIT.unavailable,
  ERR_LEASE_LOST: EXIT.lost,
  ERR_LEASE_SLOT_FAILED: EXIT.no,
  ERR_LEASE_UNSAFE: EXIT.unsafe,
  ERR_LEASE_BAD_RECORD: EXIT.unsafe,
  ERR_LEASE_UNSUPPORTED: EXIT.usage,
}

/** Detects the error that Node.js throws when resolving a relative path after the working directory was deleted. */
export const isMissingCwdError = (error: unknown): boolean =>
  error instanceof Error && (error as NodeJS.ErrnoException).syscall === 'uv_cwd'

/** Maps an error to its exit code. Returns `null` for an unexpected error. */
export function exitCodeOf(error: unknown): number | null {
  if (error instanceof CliError) return error.exitCode
  if (error instanceof InputError || isMissingCwdError(error)) return EXIT.usage
  if (error instanceof StoreUnsafeError) return EXIT.unsafe
  if (error instanceof StoreError) return EXIT.unavailable
  return error instanceof LeaseError ? (BY_CODE[error.code] ?? null) : null
}

/** Reports the library's validation errors as usage errors. */
export function asUsage<T>(check: () => T): T {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof RangeError || error instanceof TypeError)) throw error
    throw usageError(error.message, { cause: error })
  }
}
