import { waitToRetry } from '../retry.js'
import type { Objects } from './objects.js'

interface BlobLike {
  download(): Promise<{
    readonly etag?: string | undefined
    readonly readableStreamBody?: AsyncIterable<unknown> | undefined
  }>
  upload(
    body: Uint8Array | string,
    length: number,
    options: { conditions: { ifMatch?: string; ifNoneMatch?: string } },
  ): Promise<unknown>
  deleteIfExists(): Promise<unknown>
}

/** The part of an `@azure/storage-blob` `ContainerClient` that the adapter uses. */
export interface AzureContainerLike {
  getBlockBlobClient(name: string): BlobLike
}

/**
 * Adapts an Azure Blob Storage container for {@link objectGuard}. Writes are conditional on `ifMatch`. A blob lease or
 * legal hold fails the call immediately.
 * @example
 * ```ts
 * import {
 *   type AzureContainerLike,
 *   azureObjects,
 *   objectGuard,
 * } from 'holdfast/fencing'
 *
 * // blobServiceClient.getContainerClient('reports')
 * declare const container: AzureContainerLike
 * await objectGuard(azureObjects(container), 'report').read()
 * ```
 */
export function azureObjects(container: AzureContainerLike): Objects {
  if (typeof container?.getBlockBlobClient !== 'function')
    throw new TypeError('azureObjects: container must be a ContainerClient from @azure/storage-blob')
  return {
    async get(name) {
      for (let attempt = 1; ; attempt++) {
        try {
          const { etag = '', readableStreamBody } = await container.getBlockBlobClient(name).download()
          const parts: Buffer[] = []
          for await (const part of readableStreamBody ?? []) parts.push(Buffer.from(part as Uint8Array))
          return { body: Buffer.concat(parts), version: etag }
        } catch (error) {
          if (statusOf(error) === 404 && codeOf(error) !== 'ContainerNotFound') return null
          // The SDK resumes an interrupted download with If-Match, which fails if the blob was replaced in between.
          if (!isConflict(error) || !(await waitToRetry(attempt))) throw error
        }
      }
    },
    async put(name, body, version) {
      try {
        const conditions = version === null ? { ifNoneMatch: '*' } : { ifMatch: version }
        await container.getBlockBlobClient(name).upload(body, Buffer.byteLength(body), { conditions })
        return true
      } catch (error) {
        if (isConflict(error)) return false
        throw error
      }
    },
    async delete(name) {
      await container.getBlockBlobClient(name).deleteIfExists()
    },
  }
}

/**
 * Whether a request failed because another write came first. The status is not enough to tell, because Azure also uses
 * 409 and 412 for conditions that a retry cannot fix, such as a legal hold.
 */
function isConflict(error: unknown): boolean {
  if (![409, 412].includes(statusOf(error))) return false
  const code = codeOf(error)
  return code === undefined || code === 'ConditionNotMet' || code === 'BlobAlreadyExists'
}

function codeOf(error: unknown): unknown {
  const { code, details } = error as { code?: unknown; details?: { errorCode?: unknown } }
  return code ?? details?.errorCode
}

const statusOf = (error: unknown): number => Number((error as { statusCode?: unknown } | null)?.statusCode)
