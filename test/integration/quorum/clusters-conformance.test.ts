/** Runs the conformance suite on a quorum of three Redis Clusters. */
import { after } from 'node:test'
import { clusterHarness, startNodeProxies } from '../../support/redis/cluster-fixture.js'
import { openClusterQuorum, startClusters } from '../../support/redis/cluster-quorum.js'
import { conformanceOf, killedHolder } from '../../support/redis/harness.js'
import { waitForAllVotes } from '../../support/redis/quorum.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'

const clusters = await startClusters({ masters: 2 })
const proxies = []
after(() => Promise.all([...proxies.map((proxy) => proxy.close()), ...clusters.map((cluster) => cluster.end())]))
const members = await Promise.all(clusters.map((cluster) => clusterHarness(cluster, CLUSTER_CLIENTS[1])))

await conformanceOf([
  {
    name: 'quorum of 3 Clusters',
    open: () => waitForAllVotes(openClusterQuorum(clusters)),
    wait: members[0].wait,
    async truth(key) {
      const owners = await Promise.all(members.map(async ({ truth }) => (await truth(key))?.owner))
      const owner = owners.find((each, index) => each !== undefined && owners.indexOf(each) < index)
      return owner === undefined ? null : { owner }
    },
    kill: (claim) => killedHolder('', { clusters: clusters.map(({ ports }) => ({ ports })) }, claim),
    async lostReply() {
      const links = await Promise.all(clusters.map(startNodeProxies))
      const own = links.flatMap((link) => link.proxies)
      proxies.push(...own)
      return {
        store: await waitForAllVotes(openClusterQuorum(links)),
        lose: () => void own.map((proxy) => proxy.loseReplies()),
        heal: () => void own.map((proxy) => proxy.heal()),
      }
    },
  },
])
