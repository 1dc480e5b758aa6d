import { quoteInput } from '../../util/redact.js'
import { waitToRetry } from '../retry.js'
import type { Objects } from './objects.js'

interface FileLike {
  getMetadata(): Promise<readonly [{ readonly generation?: string | number | undefined }, ...unknown[]]>
  download(): Promise<readonly [Uint8Array, ...unknown[]]>
  save(
    data: Uint8Array | string,
    options: { resumable: boolean; preconditionOpts: { ifGenerationMatch: string | number } },
  ): Promise<unknown>
  delete(options: { ignoreNotFound: boolean }): Promise<unknown>
}

/** The part of a `@google-cloud/storage` `Bucket` that the adapter uses. */
export interface GcsBucketLike {
  file(name: string, options?: { generation: string | number }): FileLike
}

/**
 * Adapts a Google Cloud Storage bucket for {@link objectGuard}. Writes are conditional on `ifGenerationMatch`. Google
 * allows about one write per second per name, and status 429 is retried.
 * @example
 * ```ts
 * import { type GcsBucketLike, gcsObjects, objectGuard } from 'holdfast/fencing'
 *
 * declare const bucket: GcsBucketLike // new Storage().bucket('reports')
 * await objectGuard(gcsObjects(bucket), 'report').read()
 * ```
 */
export function gcsObjects(bucket: GcsBucketLike): Objects {
  if (typeof bucket?.file !== 'function')
    throw new TypeError('gcsObjects: bucket must be a Bucket from @google-cloud/storage')
  return {
    async get(name) {
      for (let attempt = 1; ; attempt++) {
        const generation = await currentGeneration(bucket.file(name))
        if (generation === null) return null
        try {
          // Download that generation, so that the content matches the version.
          const [body] = await bucket.file(name, { generation }).download()
          return { body, version: String(generation) }
        } catch (error) {
          // A 404 here only says that this generation is gone: a concurrent write may have replaced it.
          if (codeOf(error) !== 404) throw error
          if (!(await waitToRetry(attempt))) {
            throw new Error(`could not read ${quoteInput(name)}: it was replaced during all ${attempt} attempts`, {
              cause: error,
            })
          }
        }
      }
    },
    async put(name, body, version) {
      for (let attempt = 1; ; attempt++) {
        try {
          await bucket
            .file(name)
            .save(body, { resumable: false, preconditionOpts: { ifGenerationMatch: version ?? 0 } })
          return true
        } catch (error) {
          if (codeOf(error) === 412) return false
          // GCS allows about one write per second to a name. The precondition makes it safe to send the write again.
          if (codeOf(error) !== 429 || !(await waitToRetry(attempt))) throw error
        }
      }
    },
    async delete(name) {
      await bucket.file(name).delete({ ignoreNotFound: true })
    },
  }
}

/** Returns null if the object does not exist. */
async function currentGeneration(file: FileLike): Promise<string | number | null> {
  try {
    const [{ generation = 0 }] = await file.getMetadata()
    return generation
  } catch (error) {
    // Only the message distinguishes a missing bucket from a missing object.
    if (codeOf(error) === 404 && !/^The specified bucket does not exist/.test((error as Error).message)) return null
    throw error
  }
}

const codeOf = (error: unknown): number => Number((error as { code?: unknown } | null)?.code)
