/** What the store uses of the `mongodb` package. */

/** The part of the `mongodb` package's `Db` that the store uses. */
export interface MongodbDatabase {
  readonly databaseName: string
  command(command: object, options: { readPreference: 'primary'; signal: AbortSignal }): Promise<unknown>
}

/** A signed time of a replica set or sharded cluster. */
export interface ClusterTime {
  readonly signature?: object
}

export interface Client {
  readonly options?: { readonly hosts?: readonly { readonly host?: string }[]; readonly srvHost?: string }
  /** Internal to the driver. */
  readonly topology?: {
    readonly description?: { readonly type: string; readonly servers: ReadonlyMap<string, { readonly type: string }> }
  }
  on?(event: 'connectionCheckedOut', listener: () => void): unknown
  off?(event: 'connectionCheckedOut', listener: () => void): unknown
  startSession?(options: object): { advanceClusterTime(time: ClusterTime): void; endSession(): Promise<void> }
}

/** A wrapper of a `Db` may have no client. */
export const clientOf = (db: MongodbDatabase): Client | undefined => (db as { client?: Client }).client

/**
 * A shard refuses to wait for a time that it has not heard of, and the driver passes on only the time of the connection
 * that it uses. A session carries `time` from one router to another.
 */
export async function runCommand(
  db: MongodbDatabase,
  command: object,
  signal: AbortSignal,
  time: ClusterTime | undefined,
): Promise<unknown> {
  const options = { readPreference: 'primary', signal } as const
  const session = time?.signature && clientOf(db)?.startSession?.({ causalConsistency: false })
  if (!time || !session) return db.command(command, options)
  try {
    session.advanceClusterTime(time)
    return await db.command(command, Object.assign({ session }, options))
  } finally {
    session.endSession().catch(() => {})
  }
}

/** With `directConnection`, the driver lets a secondary answer reads that ask for the primary. */
export function isOnSecondary(db: MongodbDatabase): boolean {
  const description = clientOf(db)?.topology?.description
  return description?.type === 'Single' && [...description.servers.values()][0]?.type === 'RSSecondary'
}
