import { type Address, formatAddress } from '../../../util/address.js'
import { replyToList, replyToText } from '../errors.js'

interface SlotRange {
  readonly from: number
  readonly to: number
  readonly master: Address
}

/** The assignment of slots to nodes, as reported by one node. */
export interface SlotMap {
  /** Increases with failovers and slot migrations, so a higher epoch means a newer map. */
  readonly epoch: number
  readonly ranges: readonly SlotRange[]
  /** Masters that serve at least one slot. */
  readonly masters: readonly Address[]
  /** The node IDs of `masters`, in the same order. */
  readonly masterIds: readonly string[]
  readonly replicas: readonly Address[]
  /** The sorted node IDs of masters and replicas. */
  readonly ids: readonly string[]
}

/** Parses the replies to CLUSTER SLOTS and CLUSTER INFO. An empty or unknown host refers to the queried node. */
export function parseSlotMap(
  slots: unknown,
  info: unknown,
  queried: Address,
  translate: (address: Address) => Address,
): SlotMap {
  const ranges: SlotRange[] = []
  const masters = new Map<string, Address>()
  const masterIds = new Map<string, string>()
  const replicas = new Map<string, Address>()
  const ids = new Set<string>()
  for (const range of replyToList(slots)) {
    const [first, last, ...nodes] = replyToList(range)
    const addresses = nodes.map((node) => {
      const [host, port, id] = replyToList(node)
      ids.add(replyToText(id))
      const announced = host === null ? '' : replyToText(host)
      return translate({
        host: announced === '' || announced === '?' ? queried.host : announced,
        port: Number(replyToText(port)),
      })
    })
    const [master, ...others] = addresses
    if (!master) continue
    masters.set(formatAddress(master), master)
    masterIds.set(formatAddress(master), replyToText(replyToList(nodes[0])[2]))
    for (const other of others) replicas.set(formatAddress(other), other)
    ranges.push({ from: Number(replyToText(first)), to: Number(replyToText(last)), master })
  }
  return {
    epoch: Number(/cluster_current_epoch:(\d+)/.exec(replyToText(info))?.[1] ?? 0),
    ranges,
    masters: [...masters.values()],
    masterIds: [...masterIds.values()],
    replicas: [...replicas.values()],
    ids: [...ids].sort(),
  }
}
