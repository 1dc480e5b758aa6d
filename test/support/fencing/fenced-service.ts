/** An HTTP service that stores text by path, protected by a guard with persistent tokens. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { httpGuard, sqliteGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { openDatabase } from '../sqlite/database.js'
import { EMPTY } from './fenced-resources.js'

export interface FencedService {
  readonly url: string
  end(): Promise<void>
}

export async function fencedService(directory: string): Promise<FencedService> {
  const database = openDatabase(join(directory, 'service.db'))
  database.exec('CREATE TABLE IF NOT EXISTS texts (path TEXT PRIMARY KEY, value TEXT NOT NULL)')
  const read = database.prepare('SELECT value FROM texts WHERE path = ?')
  const save = database.prepare('INSERT OR REPLACE INTO texts VALUES (?, ?)')
  const guard = sqliteGuard(database)
  const http = httpGuard(guard, { fencedReads: true })
  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://service')
    if (searchParams.has('unguarded')) save.run(pathname, await text(request))
    else {
      if (!(await http.node(request, response))) return
      const fenced = http.fencedOf(request)
      const value = await text(request)
      try {
        if (fenced && request.method === 'PUT') guard.write(fenced, () => void save.run(pathname, value))
      } catch (error) {
        if (!(error instanceof StaleFenceError)) throw error
        return void response.writeHead(409, { 'fencing-token': String(error.current) }).end()
      }
    }
    response.end(read.get(pathname)?.value ?? EMPTY)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    async end() {
      server.closeAllConnections()
      server.close()
      await once(server, 'close')
      database.close()
    },
  }
}
