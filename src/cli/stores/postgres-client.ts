import type { Connect, PgClientLike } from '../../stores/postgres.js'
import { usageError } from '../exit.js'
import { muteLibraries } from '../output/output.js'
import { redactUrl } from '../output/redact.js'
import { bundledDriver, installedDriver } from './drivers.js'
import type { PostgresDescription } from './postgres.js'
import { setTlsHost } from './tls-files.js'

interface Pg {
  readonly Client: new (config: object) => PgClientLike & { host: string; connection: { stream: object } }
}

export function postgresConnect({ url }: PostgresDescription): Connect {
  muteLibraries()
  const pg = (installedDriver('pg', 8) ?? bundledDriver('pg')) as Pg
  const connect = () => {
    const client = new pg.Client({ connectionString: url })
    setTlsHost(client.connection.stream, client.host)
    return client
  }
  try {
    // It reads the files that the URL names.
    connect()
  } catch (cause) {
    throw usageError(`store ${redactUrl(url)}: ${cause instanceof Error ? cause.message : cause}`, { cause })
  }
  return connect
}
