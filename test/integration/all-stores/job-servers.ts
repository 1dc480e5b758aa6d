import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

/** Each starts a server of a kind that the README recommends for jobs. */
export const SERVERS = {
  async redis() {
    const server = await redisServer()
    return { server, url: `redis://127.0.0.1:${server.port}?trust-restart=yes` }
  },
  async 'postgres table'() {
    const server = await postgresServer()
    return { server, url: `${server.url()}?locks=table` }
  },
}
