const MAX_TRIES = 20

/** Runs an operation again, up to a limit, while it fails with an error for which `isRetryable` is true. */
export async function retryIf<T>(run: () => Promise<T>, isRetryable: (error: unknown) => boolean): Promise<T> {
  for (let tries = 1; ; tries++) {
    try {
      return await run()
    } catch (error) {
      if (tries === MAX_TRIES || !isRetryable(error)) throw error
    }
  }
}
