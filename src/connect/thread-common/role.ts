/** The `role` in a thread's `workerData` tells it from the application's own threads. It is also its file's name. */
export type ThreadRole = 'heartbeat-thread' | 'standby-thread'

export const roleData = (role: ThreadRole): { readonly role: string } => ({ role: `holdfast-${role}` })

/** `node:worker_threads` is loaded on demand, because importing `connect()` must work without it. */
export function currentRole(): ThreadRole | undefined {
  const role: unknown = process.getBuiltinModule('node:worker_threads').workerData?.role
  return (['heartbeat-thread', 'standby-thread'] as const).find((each) => roleData(each).role === role)
}
