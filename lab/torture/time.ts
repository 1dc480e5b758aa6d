import { sleep, systemEnvironment } from '../../src/runtime/environment.js'

/** Reads the monotonic clock that all processes of this host share. */
export const now = (): number => systemEnvironment().host.now()

/** Resolves after `ms`, or as soon as `signal` aborts. */
export const delay = (ms: number, signal?: AbortSignal): Promise<void> =>
  sleep(systemEnvironment().clock, Math.max(ms, 0), { keepAlive: true, ...(signal && { signal }) })

/** Polls with backoff until `condition` resolves to true. A rejection counts as false. */
export async function until(description: string, condition: () => Promise<boolean>, timeoutMs = 60_000): Promise<void> {
  const startedAt = now()
  while (!(await condition().catch(() => false))) {
    const waitedMs = now() - startedAt
    if (waitedMs > timeoutMs) throw new Error(`timed out after ${timeoutMs} ms waiting until: ${description}`)
    await delay(Math.min(10 + waitedMs / 20, 200))
  }
}
