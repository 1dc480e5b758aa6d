import { waitToRetry } from '../retry.js'
import type { Objects } from './port.js'

/** The members used of an `S3` of `@aws-sdk/client-s3`. */
export interface S3Like {
  getObject(input: { Bucket: string; Key: string }): Promise<{
    readonly Body?: { transformToByteArray(): Promise<Uint8Array> } | undefined
    readonly ETag?: string | undefined
  }>
  putObject(input: {
    Bucket: string
    Key: string
    Body: Uint8Array | string
    IfMatch?: string
    IfNoneMatch?: string
  }): Promise<unknown>
  deleteObject(input: { Bucket: string; Key: string }): Promise<unknown>
}

/**
 * A bucket, for {@link objectGuard}. The service must honour `If-Match` and `If-None-Match` on writes, as S3 does since 2024; some that speak its
 * protocol ignore them and answer 200, and guard nothing.
 *
 * @param client an `S3` of `@aws-sdk/client-s3` (the client with a method for each command); the caller keeps and closes it.
 */
export function s3Objects(client: S3Like, bucket: string): Objects {
  if (typeof client?.putObject !== 'function')
    throw new TypeError('s3Objects takes an S3 of @aws-sdk/client-s3, not an S3Client: new S3({ region })')
  const at = (name: string) => ({ Bucket: bucket, Key: name })
  return {
    async get(name) {
      try {
        const { Body, ETag = '' } = await client.getObject(at(name))
        return { body: (await Body?.transformToByteArray()) ?? new Uint8Array(), version: ETag }
      } catch (error) {
        if (statusOf(error) === 404 && !isNoBucket(error)) return null
        // The object may exist, so this is not null. Keep the SDK's error, whose name and status callers may test.
        if (error instanceof Error && error.name === 'AccessDenied') {
          error.message += ` (reading ${JSON.stringify(name)} needs s3:GetObject and s3:ListBucket; without s3:ListBucket, S3 reports a missing object as access denied)`
        }
        throw error
      }
    },
    async put(name, body, version) {
      const condition = version === null ? { IfNoneMatch: '*' } : { IfMatch: version }
      for (let attempt = 1; ; attempt++) {
        try {
          await client.putObject({ ...at(name), Body: body, ...condition })
          return true
        } catch (error) {
          const status = statusOf(error)
          // The condition does not hold, or the object was deleted meanwhile.
          if (status === 412 || (status === 404 && !isNoBucket(error))) return false
          // Another write came at the same time, and nobody says which of the two was first: to be sent again.
          if (status !== 409 || !(await waitToRetry(attempt))) throw error
        }
      }
    },
    async delete(name) {
      await client.deleteObject(at(name))
    },
  }
}

const statusOf = (error: unknown): number =>
  (error as { $metadata?: { httpStatusCode?: number } } | null)?.$metadata?.httpStatusCode ?? 0
const isNoBucket = (error: unknown): boolean => (error as { name?: unknown } | null)?.name === 'NoSuchBucket'
