import type { Environment } from '../../runtime/environment.js'
import type { Finding, Probe, StoreTraits } from '../../store.js'
import type { SqliteSession } from './session.js'

/** Describes the open file. A copy has the same ID and counts as the same server, which is the safe assumption. */
export function probe(session: SqliteSession, traits: StoreTraits, environment: Environment): Probe {
  const { fileId } = session.rows.meta()
  return {
    id: `sqlite ${fileId}`,
    incarnation: `${fileId} ${session.identity.main}`,
    serverTimeMs: environment.clock.wall(),
    version: session.sqliteVersion,
    traits,
    findings: findings(session, environment),
  }
}

/** Describes a lease file that does not exist yet, without creating it. */
export function absentProbe(path: string, traits: StoreTraits, environment: Environment): Probe {
  const message = `there is no lease file at ${path} yet; the first acquisition creates it`
  const id = `sqlite, no file yet: ${path}`
  const serverTimeMs = environment.clock.wall()
  return { id, incarnation: id, serverTimeMs, traits, findings: [{ level: 'info', message }] }
}

function findings({ identity, journalMode, path }: SqliteSession, environment: Environment): Finding[] {
  const found: Finding[] = []
  // On Windows, Node.js reports 0666 for every writable file, whoever has access to it.
  const mode = process.platform === 'win32' ? 0 : identity.mode
  const octal = mode.toString(8).padStart(4, '0')
  if (mode & 0o022) {
    found.push({
      level: 'warning',
      message:
        `${path} has mode ${octal}: other users can release and acquire leases; ` +
        'if that is not intended, run chmod 600',
    })
  } else if (mode & 0o044) {
    found.push({
      level: 'info',
      message: `${path} has mode ${octal}: other users can read keys and holders; to prevent that, run chmod 600`,
    })
  }
  if (journalMode !== 'wal') {
    found.push({
      level: 'info',
      message:
        `${path} is in journal mode ${journalMode}, which is safe but slower than WAL, ` +
        'and lets readers block writers',
    })
  }
  if (environment.host.isPrivate) {
    found.push({
      level: 'info',
      message:
        "this runtime cannot read the host's monotonic clock, so the death of a holder is not detected, " +
        'and its lease ends up to two seconds after the TTL',
    })
  } else if (environment.host.identity === null) {
    found.push({
      level: 'info',
      message:
        'this system has no boot ID, so the death of a holder is not detected, ' +
        'and its lease ends only when the TTL has passed on both the monotonic clock and the wall clock',
    })
  }
  return found
}
