/** Reads the items of `each()`, a page at a time. */
import { systemEnvironment } from '../../../runtime/environment.js'

export type Items<Item> = Iterable<Item> | AsyncIterable<Item>

const PAGE_SIZE = 500
/** A slow source must neither hold back the items that it has delivered, nor hide an abort. */
const LOOK_MS = 100

/**
 * If the source fails, the items that it has delivered are yielded first. It is closed however the loop ends.
 * @param identify Runs as soon as an item is read.
 */
export async function* pagesOf<Item, Entry>(
  items: Items<Item>,
  identify: (item: Item) => Entry,
  assertMayGoOn: () => void,
): AsyncGenerator<Entry[]> {
  const source = (async function* () {
    yield* items
  })()
  let page: Entry[] = []
  let filling: Promise<void> | undefined
  let end: { readonly error?: unknown } | undefined
  let isClosed = false
  let wake = () => {}
  async function fill(): Promise<void> {
    try {
      while (page.length < PAGE_SIZE && !end && !isClosed) {
        const next = await source.next()
        if (next.done) end = {}
        else if (!isClosed) page.push(identify(next.value))
      }
    } catch (error) {
      end = { error }
    }
    filling = undefined
    wake()
  }
  try {
    while (!end || page.length > 0) {
      if (!end && page.length < PAGE_SIZE) {
        const { promise, resolve } = Promise.withResolvers<void>()
        const timer = systemEnvironment().clock.timer(LOOK_MS, resolve, { keepAlive: true })
        wake = resolve
        filling ??= fill()
        await promise
        timer.cancel()
      }
      const full = page
      page = []
      if (full.length > 0) yield full
      else if (!end) assertMayGoOn()
    }
    if ('error' in end) throw end.error
  } finally {
    isClosed = true
    // This closes a cursor. It waits behind a read in progress, which may never end.
    const closed = source.return(undefined).catch(() => {})
    if (!filling) await closed
  }
}

/** Runs `prepare` before the items are read. A stream already holds its connection, and may fail meanwhile. */
export async function beforeReading(items: Items<unknown>, prepare: () => Promise<void>): Promise<void> {
  const stream = Symbol.asyncIterator in items ? Object(items) : undefined
  // The stream reports its error again when it is read.
  stream?.on?.('error', () => {})
  await prepare().catch((error: unknown) => {
    stream?.destroy?.()
    throw error
  })
}
