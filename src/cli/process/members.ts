/** Finds the processes of any number of commands in one pass over `/proc`. */
import { listPids } from './cgroup.js'
import { environmentWords, type ProcessInfo, scanProcesses } from './processes.js'

/** The environment variable that identifies a command's descendants, even after they are reparented. */
export const COOKIE = 'HOLDFAST_TREE'

/** What identifies the processes of one command. */
export interface Search {
  /** No member is older than this. */
  readonly started: number
  readonly cookie: string
  readonly cgroup: string | null
  /** The ID of the command's own process group and session. */
  readonly session: number | null
  /** Start times by process ID. */
  readonly known: ReadonlyMap<number, number>
  /** Called once for each member, as soon as it is identified. */
  found(member: ProcessInfo): void
}

function indexBy<K>(searches: readonly Search[], keysOf: (search: Search) => Iterable<K>): (key: K) => Search[] {
  const index = new Map<K, Search[]>()
  const get = (key: K) => index.get(key) ?? []
  for (const search of searches) for (const key of keysOf(search)) index.set(key, [...get(key), search])
  return get
}

/** @throws if file descriptors or memory are exhausted. */
export function findMembers(searches: readonly Search[]): void {
  const bySession = indexBy(searches, ({ session }) => [session])
  const byCookie = indexBy(searches, ({ cookie }) => [cookie])
  const byKnownPid = indexBy(searches, ({ known }) => known.keys())
  const byCgroup = indexBy(searches, ({ cgroup }) => (cgroup === null ? [] : listPids(cgroup)))
  const owners = new Map<number, Search[]>()
  const ownersOf = (pid: number) => owners.get(pid) ?? []
  let grew = true
  const add = (each: ProcessInfo, matches: readonly Search[]) => {
    for (const search of matches) {
      if (each.pid === process.pid || each.started < search.started || ownersOf(each.pid).includes(search)) continue
      owners.set(each.pid, [...ownersOf(each.pid), search])
      grew = true
      search.found(each)
    }
  }
  const candidates = scanProcesses(Math.min(...searches.map(({ started }) => started)), (each) => {
    const { pid } = each
    const inSession = bySession(each.session)
    const known = byKnownPid(pid).filter((search) => search.known.get(pid) === each.started)
    add(each, [...inSession, ...bySession(each.group), ...known, ...byCgroup(pid), ...ownersOf(each.parent)])
    // Reading an environment is the slowest step.
    if (inSession.length === 0 && ownersOf(pid).length < searches.length)
      add(each, environmentWords(pid, COOKIE).flatMap(byCookie))
  })
  while (grew) {
    grew = false
    for (const each of candidates) add(each, ownersOf(each.parent))
  }
}
