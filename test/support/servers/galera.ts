/** Two Galera nodes that both take writes. */
import { createConnection } from 'mysql2/promise'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { type Command, runTool, unprivileged } from '../../../lab/torture/servers/process.js'
import { until } from '../waiting/until.js'
import { MariadbServer } from './mariadb.js'

/** A busy machine must not make one node evict the other. */
const TIMEOUTS = 'evs.suspect_timeout=PT60S;evs.inactive_timeout=PT90S;evs.install_timeout=PT75S'

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`

/** A joining node receives the data through an rsync daemon, which as root would drop the right to write it. */
class GaleraNode extends MariadbServer {
  protected override command(program: string, args: string[]): Command {
    return unprivileged(program, args)
  }

  override async create(): Promise<void> {
    // The template must belong to the same user as that of the other tests.
    const template = new MariadbServer(this.port, [], 'mariadb')
    try {
      await template.create()
      await runTool('cp', ['-a', template.data, this.data])
      await runTool('chown', ['-R', `--reference=${this.home}`, this.data])
    } finally {
      await template.end()
    }
  }
}

async function newNode(address: string, peer = ''): Promise<MariadbServer> {
  const network = `gmcast.listen_addr=tcp://${address};ist.recv_addr=${await freeAddress()}`
  const settings = [
    'binlog-format=ROW',
    'innodb-autoinc-lock-mode=2',
    'wsrep-on=ON',
    'wsrep-provider=/usr/lib/galera/libgalera_smm.so',
    `wsrep-cluster-address=gcomm://${peer}`,
    `wsrep-node-address=${address}`,
    `wsrep-sst-receive-address=${await freeAddress()}`,
    `wsrep-provider-options=${network};gcache.size=8M;${TIMEOUTS}`,
  ]
  return new GaleraNode(await freePort(), settings, 'mariadb')
}

/** Reads one of a node's counters. */
export const galeraStatus = async (node: MariadbServer, name: string): Promise<number> =>
  Number(await node.sql(`SELECT variable_value FROM information_schema.global_status WHERE variable_name = '${name}'`))

/** The caller must call `end()`. */
export async function galeraCluster() {
  const address = await freeAddress()
  const [near, far] = [await newNode(address), await newNode(await freeAddress(), address)]
  const end = () => Promise.all([near.end(), far.end()])
  try {
    for (const node of [near, far]) {
      await node.create()
      await node.start()
    }
    await near.sql('CREATE TABLE delay (id INTEGER PRIMARY KEY, n INTEGER)', 'INSERT INTO delay VALUES (1, 0)')
  } catch (error) {
    await end()
    throw error
  }

  /** Waits until each node has applied all that the other has committed. */
  const settle = () =>
    Promise.all([near, far].map((node) => node.sql('SET wsrep_sync_wait = 1', 'SELECT n FROM delay')))

  /**
   * Runs `ahead` on the far node, and then `behind` on the near one, which applies nothing until `behind` has sent its
   * commit to the cluster or has ended.
   */
  async function withLag<T>(ahead: () => Promise<unknown>, behind: () => Promise<T>): Promise<T> {
    await settle()
    const blocker = await createConnection(near.config)
    let call: Promise<T>
    try {
      // Galera aborts a transaction that is in its way, unless that transaction is not replicated.
      for (const sql of ['SET wsrep_on = OFF', 'BEGIN', 'SELECT n FROM delay FOR UPDATE']) await blocker.query(sql)
      await far.sql('UPDATE delay SET n = n + 1')
      await ahead()
      const position = () => galeraStatus(far, 'wsrep_last_committed')
      const before = await position()
      let hasEnded = false
      call = behind().finally(() => {
        hasEnded = true
      })
      call.catch(() => {})
      await until('the commit has reached the far node', async () => hasEnded || (await position()) > before)
    } finally {
      await blocker.end()
    }
    return call.finally(settle)
  }

  return { near, far, settle, withLag, end }
}
