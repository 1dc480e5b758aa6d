/** A minimal Google Cloud Storage JSON API. Every write creates a generation, and `ifGenerationMatch` is honoured. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'

interface Stored {
  readonly body: Buffer
  readonly generation: string
}

/** Starts the server. `checksumOf` computes the CRC32C that the client verifies. */
export async function gcsServer(checksumOf: (body: Buffer) => string): Promise<{ url: string; end(): void }> {
  const objects = new Map<string, Stored>()
  let generations = 0
  const server = createServer(async (request, response) => {
    const url = new URL(request.url ?? '', 'http://gcs')
    const reply = (status: number, body: object | Buffer) =>
      response
        .writeHead(status, { 'content-type': Buffer.isBuffer(body) ? 'text/plain' : 'application/json' })
        .end(Buffer.isBuffer(body) ? body : JSON.stringify(body))
    const refuse = (code: number) => reply(code, { error: { code, message: `${code}` } })
    const metadata = (name: string, { body, generation }: Stored) => ({
      name,
      generation,
      size: `${body.length}`,
      crc32c: checksumOf(body),
    })
    if (request.method === 'POST') {
      // A multipart upload has two parts: metadata and content.
      const boundary = /boundary=([^;]+)/.exec(request.headers['content-type'] ?? '')?.[1]?.replaceAll('"', '')
      const parts = (await buffer(request)).toString('latin1').split(`--${boundary}`)
      const content = (part = '') => part.slice(part.indexOf('\r\n\r\n') + 4, part.lastIndexOf('\r\n'))
      const name = url.searchParams.get('name') ?? JSON.parse(content(parts[1])).name
      const wanted = url.searchParams.get('ifGenerationMatch')
      if (wanted !== null && wanted !== (objects.get(name)?.generation ?? '0')) return refuse(412)
      const stored = { body: Buffer.from(content(parts[2]), 'latin1'), generation: `${++generations}` }
      objects.set(name, stored)
      return reply(200, metadata(name, stored))
    }
    const name = decodeURIComponent(url.pathname.split('/o/')[1] ?? '')
    const found = objects.get(name)
    const generation = url.searchParams.get('generation')
    if (!found || (generation !== null && generation !== found.generation)) return refuse(404)
    if (request.method === 'DELETE') {
      objects.delete(name)
      return response.writeHead(204).end()
    }
    return reply(200, url.searchParams.get('alt') === 'media' ? found.body : metadata(name, found))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    end: () => void server.close().closeAllConnections(),
  }
}
