/** Several stores on one command line: what may stand side by side. */
import { usageError } from '../exit.js'
import { describeStore, type StoreDescription } from './store-url.js'
import { hostsText } from './url-text.js'

/** Stands among the URLs of `HOLDFAST_STORE` too, so that a nested holdfast may ask as few as its parent did. */
export const ALLOW_FEWER = '--allow-fewer'

/** The stores that there are. */
export type Openable = Exclude<StoreDescription, { readonly kind: 'refuse' }>

/** @throws CliError (exit 64) for stores that cannot form a quorum. */
export function requireQuorum(members: readonly Openable[], allowFewer: boolean): void {
  const file = members.find(({ kind }) => kind === 'sqlite')
  if (file) {
    throw usageError(
      `${describeStore(file)}: a lease file is for one host and cannot be one of several stores; give it alone, or three Redis servers`,
    )
  }
  const ensemble = members.find(({ kind }) => kind === 'zookeeper')
  if (ensemble)
    throw usageError(
      `${describeStore(ensemble)}: ZooKeeper servers are a quorum by themselves, and no member of another; name them in one URL, with commas between, and alone`,
    )
  const seen = new Set<string>()
  for (const member of members) {
    if (member.kind === 'sqlite' || member.kind === 'zookeeper') continue
    const server = serverOf(member)
    if (seen.has(server)) {
      throw usageError(
        `${describeStore(withoutDatabase(member))} was given twice, and its vote would count twice; give each member of the quorum a server of its own`,
      )
    }
    seen.add(server)
  }
  if (members.length < 3 && !allowFewer) {
    throw usageError(
      `two stores are worse than one, since either failure stops both; give one or three, or say ${ALLOW_FEWER}`,
    )
  }
}

type Server = Exclude<Openable, { readonly kind: 'sqlite' | 'zookeeper' }>

/** Whatever the database, the user or the prefix: those are parts of one server. */
const serverOf = (member: Server): string =>
  [member.kind, hostsText(inOrder(member)), 'master' in member ? member.master : ''].join(' ')

function withoutDatabase(member: Server): Server {
  if (member.kind === 'etcd') return member
  return member.kind === 'postgres' || member.kind === 'mysql'
    ? { ...member, database: '' }
    : { ...member, database: 0 }
}

const inOrder = ({ endpoints }: Server) =>
  endpoints
    .map(({ host, port }) => ({ host: host.toLowerCase(), port }))
    .sort((a, b) => (`${a.host}:${a.port}` < `${b.host}:${b.port}` ? -1 : 1))
