import type { Cancellation } from '../../store.js'
import type { Client } from './client/client.js'
import { decodeRange, type Entry, type RangeQuery, rangeRequest } from './client/messages.js'

/** For each page, etcd counts all keys in the rest of the range. Pages therefore grow with the keys read so far. */
const PAGE_SIZE = { min: 1_000, max: 16_000, share: 1 / 4 }

export async function* readPages(client: Client, range: RangeQuery, signal: Cancellation): AsyncGenerator<Entry[]> {
  for (let { key } = range, count = 0; ;) {
    const limit = Math.min(Math.max(Math.floor(count * PAGE_SIZE.share), PAGE_SIZE.min), PAGE_SIZE.max)
    const page = decodeRange(await client.send('KV/Range', rangeRequest({ ...range, key, limit }), signal))
    yield page
    if (page.length < limit) return
    count += page.length
    key = `${page.at(-1)?.key}\u0000`
  }
}
