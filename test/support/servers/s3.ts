/**
 * A minimal S3 server with conditional writes, as AWS documents them: the ETag is the MD5 of the content, `If-Match`
 * and `If-None-Match` are honoured, and some concurrent writes get 409. The S3 mocks on npm ignore these conditions.
 */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { S3 } from '@aws-sdk/client-s3'

export interface S3Server {
  readonly url: string
  readonly objects: ReadonlyMap<string, Buffer>
  readonly counts: { conflicts: number; failed: number }
  /** Applies the next `count` writes, but closes the connection instead of responding. */
  dropResponses(count: number): void
  /** Rejects the next `count` conditional writes with 409, as if they had overlapped with others. */
  conflict(count: number): void
  end(): Promise<void>
}

export const s3Client = (url: string, options = {}): S3 =>
  new S3({
    endpoint: url,
    region: 'eu-central-1',
    // With 'auto' from the environment, the SDK would query the instance metadata service.
    defaultsMode: 'legacy',
    forcePathStyle: true,
    credentials: { accessKeyId: 'test', secretAccessKey: 'test' },
    ...options,
  })

export async function s3Server(): Promise<S3Server> {
  const objects = new Map<string, Buffer>()
  const uploads = new Map<string, Buffer[]>()
  const writing = new Map<string, number>()
  const counts = { conflicts: 0, failed: 0 }
  let lost = 0
  let forcedConflicts = 0
  let overlaps = 0

  async function handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(request.url ?? '', 'http://s3')
    const name = decodeURIComponent(url.pathname)
    const reply = (status: number, body: string | Buffer = '', headers = {}) =>
      response.writeHead(status, headers).end(body)
    const refuse = (status: number, code: string) =>
      reply(status, `<Error><Code>${code}</Code><Message>${code}</Message></Error>`, {
        'content-type': 'application/xml',
      })
    const found = objects.get(name)
    if (request.method === 'GET')
      return void (found ? reply(200, found, { etag: etagOf(found) }) : refuse(404, 'NoSuchKey'))
    if (request.method === 'DELETE') {
      objects.delete(name)
      return void reply(204)
    }
    if (request.method === 'POST' && url.searchParams.has('uploads')) {
      uploads.set(name, [])
      const xml = `<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>`
      return void reply(200, xml)
    }
    writing.set(name, (writing.get(name) ?? 0) + 1)
    const body = contentOf(request, await bodyOf(request))
    // Simulate write latency, so that writes can overlap.
    await sleep(1)
    const isAlone = writing.get(name) === 1
    writing.set(name, (writing.get(name) ?? 1) - 1)
    const part = url.searchParams.get('partNumber')
    if (part) {
      const parts = uploads.get(name) ?? []
      parts[Number(part) - 1] = body
      return void reply(200, '', { etag: etagOf(body) })
    }
    const content = request.method === 'POST' ? Buffer.concat(uploads.get(name) ?? []) : body
    const { 'if-match': match, 'if-none-match': none } = request.headers
    const isConditional = match !== undefined || none !== undefined
    if (isConditional && (forcedConflicts-- > 0 || (!isAlone && ++overlaps % 3 === 0))) {
      counts.conflicts++
      return void refuse(409, 'ConditionalRequestConflict')
    }
    const now = objects.get(name)
    if (match !== undefined && !now) return void refuse(404, 'NoSuchKey')
    if ((none === '*' && now) || (match !== undefined && now && match !== etagOf(now))) {
      counts.failed++
      return void refuse(412, 'PreconditionFailed')
    }
    objects.set(name, content)
    if (lost > 0) {
      lost--
      return void request.socket.destroy()
    }
    const xml = `<CompleteMultipartUploadResult><ETag>${etagOf(content)}</ETag></CompleteMultipartUploadResult>`
    reply(200, request.method === 'POST' ? xml : '', { etag: etagOf(content) })
  }

  const server = createServer((request, response) => void handle(request, response)).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    objects,
    counts,
    dropResponses(count) {
      lost = count
    },
    conflict(count) {
      forcedConflicts = count
    },
    async end() {
      server.closeAllConnections()
      server.close()
      await once(server, 'close')
    },
  }
}

const etagOf = (content: Buffer): string => `"${createHash('md5').update(content).digest('hex')}"`

async function bodyOf(request: IncomingMessage): Promise<Buffer> {
  const parts: Buffer[] = []
  for await (const part of request) parts.push(part as Buffer)
  return Buffer.concat(parts)
}

/** Decodes `aws-chunked` content: length-prefixed chunks followed by a checksum. */
function contentOf(request: IncomingMessage, body: Buffer): Buffer {
  if (!`${request.headers['content-encoding']}`.includes('aws-chunked')) return body
  const parts: Buffer[] = []
  for (let at = 0; ;) {
    const end = body.indexOf('\r\n', at)
    const length = Number.parseInt(body.subarray(at, end).toString(), 16)
    if (!(length > 0)) return Buffer.concat(parts)
    parts.push(body.subarray(end + 2, end + 2 + length))
    at = end + 2 + length + 2
  }
}
