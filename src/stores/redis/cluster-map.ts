/** Who serves what, as one node of a cluster tells it. */
import { type Address, formatAddress } from '../../util/address.js'
import { listOf, textOf } from './replies.js'
import { BUCKET_SLOTS } from './slots.js'

export interface ClusterMap {
  /** Grows with every failover and every slot that moves: of two maps the one with the larger is the newer. */
  readonly epoch: number
  /** By bucket; `undefined` where nobody serves its slot. */
  readonly owners: readonly (Address | undefined)[]
  /** Those with slots. */
  readonly masters: readonly Address[]
  readonly replicas: readonly Address[]
  /** Of nodes, masters and replicas: in the order of text. */
  readonly ids: readonly string[]
}

/** What was asked for with `CLUSTER SLOTS` and `CLUSTER INFO`, of the node at `asked`: some addresses stand for its own. */
export function readMap(
  slots: unknown,
  info: unknown,
  asked: Address,
  translate: (address: Address) => Address,
): ClusterMap {
  const owners: (Address | undefined)[] = BUCKET_SLOTS.map(() => undefined)
  const masters = new Map<string, Address>()
  const replicas = new Map<string, Address>()
  const ids = new Set<string>()
  for (const range of listOf(slots)) {
    const [first, last, ...nodes] = listOf(range)
    const addresses = nodes.map((node) => {
      const [host, port, id] = listOf(node)
      ids.add(textOf(id))
      const told = host === null ? '' : textOf(host)
      return translate({ host: told === '' || told === '?' ? asked.host : told, port: Number(textOf(port)) })
    })
    const [master, ...others] = addresses
    if (!master) continue
    masters.set(formatAddress(master), master)
    for (const other of others) replicas.set(formatAddress(other), other)
    BUCKET_SLOTS.forEach((slot, bucket) => {
      if (slot >= Number(textOf(first)) && slot <= Number(textOf(last))) owners[bucket] = master
    })
  }
  return {
    epoch: Number(/cluster_current_epoch:(\d+)/.exec(textOf(info))?.[1] ?? 0),
    owners,
    masters: [...masters.values()],
    replicas: [...replicas.values()],
    ids: [...ids].sort(),
  }
}
