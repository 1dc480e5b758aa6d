import type { Store } from '../../../src/store.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../core/claims.js'

/** The `lostReply` of a conformance harness. `open` creates a session store that connects to the given port. */
export async function lostReply(serverPort: number, open: (port: number) => Store) {
  const proxy = await tcpProxy({ port: serverPort })
  const store = open(proxy.port)
  // Complete the setup queries first, so that the delayed reply is that of an acquisition.
  const call = { signal: new AbortController().signal }
  const key = { namespace: 'warm', name: `${proxy.port}` }
  const claim = plainClaim('warm', { key, ttlMs: 30_000, label: 'conformance' })
  await store.acquire(claim, call)
  await store.release(claim, call)
  // This follows the search for other clients, which the first lease has started.
  await store.probe(call)
  const close = store.close.bind(store)
  let holdBack: NodeJS.Timeout | undefined
  return {
    store: Object.assign(store, { close: () => close().then(() => proxy.close()) }),
    // Delay the reply past the caller's timeout. Dropping bytes would break the connection and lose every lease.
    lose() {
      proxy.delay({ replies: 1_500 })
      // If this process stalls, the caller gives up late, and the reply must still not arrive before that.
      holdBack = setTimeout(() => proxy.hang(), 1_000)
    },
    heal() {
      clearTimeout(holdBack)
      proxy.heal()
    },
  }
}
