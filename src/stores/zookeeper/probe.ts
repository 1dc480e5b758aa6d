import type { Finding, Probe, StoreTraits } from '../../store.js'
import { formatMs } from '../../util/message-style.js'
import type { Session } from './client.js'
import type { Settings } from './options.js'
import type { Tree } from './tree.js'

/** What is true of the servers now. */
export async function probe(
  session: Session,
  tree: Tree,
  { servers, sessionTimeoutMs, credentials, tls }: Settings,
  traits: StoreTraits,
): Promise<Probe> {
  const id = await tree.id()
  const { timeoutMs } = session
  const findings: Finding[] = []
  const find = (level: Finding['level'], message: string) => findings.push({ level, message })
  if (timeoutMs < sessionTimeoutMs)
    find(
      'warning',
      `the servers allow a session time-out of ${formatMs(timeoutMs)}, and ${formatMs(sessionTimeoutMs)} was asked for: no lease can be longer; maxSessionTimeout there (20 ticks) is the bound`,
    )
  if (timeoutMs > sessionTimeoutMs)
    find(
      'info',
      `the servers keep a session for ${formatMs(timeoutMs)}, though ${formatMs(sessionTimeoutMs)} was asked for: so long does a key stay taken when its holder dies; minSessionTimeout there (2 ticks) is the bound`,
    )
  find(
    'info',
    `who dies without a goodbye keeps its keys until the servers end its session, after ${formatMs(timeoutMs)}`,
  )
  if (servers.length === 1)
    find('info', 'one server is named: with the others of its ensemble named too, leases outlive its end')
  if (credentials !== null && tls === null) find('warning', 'the password goes over the network as it is: use TLS')
  return {
    id: `zookeeper ${id}`,
    incarnation: id,
    traits: { ...traits, ttlMaxMs: Math.min(timeoutMs, traits.ttlMaxMs) },
    findings,
  }
}
