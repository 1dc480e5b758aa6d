/** The interface that every benchmarked lock implementation provides. */

export interface Held {
  release(): PromiseLike<unknown>
}

/** One client of the server, in one process. */
export interface Contestant {
  /** Acquires the key, waiting indefinitely. */
  acquire(key: string): Promise<Held>
  /** Like `acquire`, but also renews the lease: every third of the TTL, if the library allows that. */
  hold(key: string): Promise<Held>
  /** The library's own way to hold a lease while a function runs, if it has one. */
  using?(key: string, work: () => Promise<void>): Promise<void>
  /** If present, replaces `acquire` and `release` in throughput measurements. */
  cycle?(key: string): Promise<unknown>
}

export interface Setup {
  /** The port of one server, or the ports of a quorum. */
  readonly ports: readonly [number, ...number[]]
  /** Whether the ports belong to a Redis Cluster instead. */
  readonly isCluster?: boolean
  /** Whether each port is a seed node of a separate Cluster. Only holdfast supports this. */
  readonly isClusterQuorum?: boolean
  readonly ttlMs: number
  /** A built checkout of another version, for the contestants whose IDs end with `-other`. */
  readonly against?: string | undefined
}

export interface Entry {
  readonly name: string
  /** Describes the features and settings that affect the results. */
  readonly note: string
  /** The Redis commands that the client sends, as opposed to those that its scripts call. */
  readonly sends: readonly string[]
  /** Whether it supports a quorum of servers. */
  readonly isRedlock: boolean
  /** Whether it needs the packages in `bench/peers`. */
  readonly isPeer: boolean
  /** The key on the server that expires when the lease does. */
  serverKey(key: string): string
  open(setup: Setup): Promise<Contestant>
}
