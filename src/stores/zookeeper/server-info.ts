import type { Finding, Probe, StoreTraits } from '../../store.js'
import { formatMs } from '../../util/message-style.js'
import type { ZooKeeperSession } from './client/client.js'
import type { Settings } from './options.js'
import type { Tree } from './tree.js'

/** Identifies the ensemble and reports the negotiated session timeout and configuration risks. */
export async function probe(
  session: ZooKeeperSession,
  tree: Tree,
  { servers, sessionTimeoutMs, credentials, tls }: Settings,
  traits: StoreTraits,
): Promise<Probe> {
  const id = await tree.id()
  const { timeoutMs } = session.lifetime
  const findings: Finding[] = []
  const report = (level: Finding['level'], message: string) => findings.push({ level, message })
  if (timeoutMs < sessionTimeoutMs)
    report(
      'warning',
      `the servers limit the session timeout, and therefore the TTL, to ${formatMs(timeoutMs)} ` +
        `(requested: ${formatMs(sessionTimeoutMs)}); raise maxSessionTimeout (default: 20 ticks) to allow more`,
    )
  if (timeoutMs > sessionTimeoutMs)
    report(
      'info',
      `the servers raised the session timeout to ${formatMs(timeoutMs)} (requested: ${formatMs(sessionTimeoutMs)}) ` +
        'because of minSessionTimeout (default: 2 ticks)',
    )
  report('info', `if a holder crashes, its keys stay held until its session expires after ${formatMs(timeoutMs)}`)
  if (servers.length === 1)
    report('info', 'only one server is configured; list all members of the ensemble so that leases survive its failure')
  if (credentials !== null && tls === null) report('warning', 'the password is sent unencrypted; enable TLS')
  return {
    id: `zookeeper ${id}`,
    incarnation: id,
    traits: { ...traits, ttlMaxMs: Math.min(session.timeoutMs, traits.ttlMaxMs) },
    findings,
  }
}
