import { CAS_STORES } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const TRUST = 'trust-restart=yes'
const redisUrl = (port: number) => `redis://127.0.0.1:${port}?${TRUST}`
const mysqlUrl = (port: number) => `mysql://root@127.0.0.1:${port}/test`

/** Starts servers, and returns them with the URLs of the stores that they can provide. */
export const SERVERS = {
  async redis() {
    const servers = await Promise.all([1, 2, 3].map(() => redisServer()))
    // The two stores share a server, on which one layout would wait for the other.
    const quorum = servers.map(({ port }) => `${redisUrl(port)}&prefix=quorum`)
    return { servers, stores: { redis: [redisUrl(servers[0].port)], quorum } }
  },
  async postgres() {
    const server = await postgresServer()
    await allowBothKinds(server)
    const stores = {
      postgres: [`${server.url()}?locks=session&${TRUST}`],
      'postgres table': [`${server.url()}?locks=table`],
    }
    return { servers: [server], stores }
  },
  async mysql() {
    const server = await mariadbServer()
    await allowBothKinds(server)
    const url = mysqlUrl(server.port)
    return {
      servers: [server],
      stores: { mysql: [`${url}?locks=session&${TRUST}`], 'mysql table': [`${url}?locks=table`] },
    }
  },
  async etcd() {
    const server = await etcdCluster()
    return { servers: [server], stores: { etcd: [`etcd://127.0.0.1:${server.port}`] } }
  },
  async zookeeper() {
    const server = await zookeeperServer()
    return { servers: [server], stores: { zookeeper: [`zookeeper://127.0.0.1:${server.port}`] } }
  },
  ...CAS_STORES,
}
