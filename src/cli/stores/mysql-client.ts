import { readFileSync } from 'node:fs'
import type { MysqlConnect, MysqlConnectionLike } from '../../stores/mysql.js'
import { usageError } from '../exit.js'
import { muteLibraries } from '../output/output.js'
import { bundledDriver, installedDriver } from './drivers.js'
import type { MysqlDescription } from './mysql.js'
import { setTlsHost } from './tls-files.js'

interface Mysql {
  createConnection(config: object): MysqlConnectionLike & { readonly stream: object }
}

export function mysqlConnect({ endpoints: [server], credentials, database, way }: MysqlDescription): MysqlConnect {
  muteLibraries()
  const verifyIdentity = way.ssl === 'verify'
  // Early versions of mysql2 silently ignore `verifyIdentity`, so it is entrusted only to the tested version or later.
  const mysql = (installedDriver('mysql2', 3, verifyIdentity ? 27 : 0) ?? bundledDriver('mysql2')) as Mysql
  const config = {
    ...(server && { host: server.host, port: server.port }),
    ...(way.socket !== undefined && { socketPath: way.socket }),
    ...(credentials && { user: credentials.username, password: credentials.password }),
    ...(database && { database }),
    ...(way.ssl && {
      ssl: {
        rejectUnauthorized: way.ssl !== 'encrypt',
        verifyIdentity,
        ...(way.sslCa && { ca: certificate(way.sslCa) }),
      },
    }),
  }
  return () => {
    const connection = mysql.createConnection(config)
    if (server) setTlsHost(connection.stream, server.host)
    return connection
  }
}

function certificate(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (cause) {
    throw usageError(`ssl-ca in the URL of the store: ${cause instanceof Error ? cause.message : cause}`, { cause })
  }
}
