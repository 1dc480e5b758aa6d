/** A torture worker on Redis with the defect that its argument names. */

import { rawConnection } from '../../../lab/torture/servers/resp.js'
import { holdfastClient, openWorkerStore } from '../../../lab/torture/worker/holdfast-client.js'
import { serveWorker } from '../../../lab/torture/worker/serve.js'
import type { Store } from '../../../src/store.js'
import { KeySpace } from '../../../src/stores/redis/keys.js'

export type Defect = 'unconditional release' | 'no grace period' | 'repeated fence'

const defect = process.argv[2] as Defect

/** Releases whichever lease is stored, like a plain DEL. */
function releaseUnconditionally(store: Store, port: number): void {
  const release = store.release.bind(store)
  store.release = async (ref, call) => {
    const redis = await rawConnection({ port })
    const value = await redis.send('GET', new KeySpace('holdfast').lease(ref.key)).finally(() => redis.close())
    return release({ ...ref, owner: value?.toString().split(' ')[1] ?? ref.owner }, call)
  }
}

function repeatFence(store: Store): void {
  const [acquire, renew] = [store.acquire.bind(store), store.renew.bind(store)]
  let stored = 0n
  store.acquire = async (claim, call) => {
    const outcome = await acquire(claim, call)
    if (outcome.kind !== 'granted') return outcome
    stored = outcome.fence
    return { ...outcome, fence: 7n }
  }
  store.renew = async (held, call) => ({ ...(await renew({ ...held, fence: stored }, call)), fence: 7n })
}

serveWorker(async (config) => {
  const url = `${config.urls[0]}${defect === 'no grace period' ? '&trust-restart=yes' : ''}`
  const store = await openWorkerStore({ ...config, urls: [url] })
  if (defect === 'unconditional release') releaseUnconditionally(store, Number(new URL(url).port))
  if (defect === 'repeated fence') repeatFence(store)
  return holdfastClient(store, config)
})
