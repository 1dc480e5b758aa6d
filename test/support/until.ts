import { setTimeout as sleep } from 'node:timers/promises'

/** Polls until `condition` resolves to true. A rejection counts as false. */
export async function until(description: string, condition: () => Promise<boolean>, timeoutMs = 20_000): Promise<void> {
  const deadline = performance.now() + timeoutMs
  while (!(await condition().catch(() => false))) {
    if (performance.now() > deadline) throw new Error(`timed out after ${timeoutMs} ms waiting until: ${description}`)
    await sleep(10)
  }
}
