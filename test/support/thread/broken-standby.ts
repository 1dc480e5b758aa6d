/** A control: as a `workerFile`, it makes the standby thread report deadlines that Redis has not confirmed. */
import { serveHeartbeatThread } from '../../../src/connect/index.js'
import { redisAdapter } from '../../../src/connect/redis.js'

const { open } = redisAdapter
redisAdapter.open = async (...args) => {
  const store = await open(...args)
  store.renew = async ({ fence, ttlMs }) => ({ kind: 'renewed', fence, ttlMs })
  return store
}
serveHeartbeatThread()
