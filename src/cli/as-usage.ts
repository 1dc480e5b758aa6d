import { usageError } from './exit.js'

/** Reports the library's validation errors as usage errors. */
export function asUsage<T>(check: () => T): T {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof RangeError || error instanceof TypeError)) throw error
    throw usageError(error.message, { cause: error })
  }
}
