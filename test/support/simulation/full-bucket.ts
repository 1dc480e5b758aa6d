import { digest } from '../../../src/jobs/slot-record.js'
import { plainClaim } from '../core/claims.js'

/** Fills the four pages of older names to which `slot` belongs, as about a million names of the job `key` would. */
export async function fillBucket(store, key: string, slot: string, untilMs: number): Promise<void> {
  const call = { signal: new AbortController().signal, timeoutMs: 10_000 }
  const bucket = Buffer.from(digest(slot), 'base64url').readUInt16BE() % 1_024
  const until = Math.ceil(untilMs / 60_000)
  for (let page = 0; page < 4; page++) {
    const name = `${key}#holdfast-names-${page * 1_024 + bucket}`
    const claim = plainClaim(`filler ${page}`, { key: { namespace: 'default', name } })
    const entries = Array.from({ length: 280 }, (_, n) => [`${page} ${n}`, until])
    const value = JSON.stringify({ names: 1, more: page < 3 ? until : 0, entries })
    const { fence } = await store.acquire(claim, call)
    await store.writeRecord({ ...claim, fence }, { value, retainMs: 86_400_000 }, call)
    await store.release(claim, call)
  }
}
