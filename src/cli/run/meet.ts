import { sleep, systemEnvironment } from '../../runtime/environment.js'
import type { Store } from '../../store.js'

const SHORT_TTL_MS = 6_000
const WITHIN_MS = 2_000

/**
 * Under a short TTL a question has little time, and the first one would have to connect, log in and look at the server in it. What goes wrong here, that
 * question tells.
 */
export async function meet(store: Store, ttlMs: number, signal: AbortSignal): Promise<void> {
  if (store.traits.scope !== 'network' || ttlMs >= SHORT_TTL_MS) return
  const { clock } = systemEnvironment()
  await Promise.race([store.probe({ signal }).catch(() => {}), sleep(clock, WITHIN_MS, { signal, keepAlive: true })])
}
