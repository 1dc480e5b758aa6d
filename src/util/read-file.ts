/** Reads a file that the user has named, which may be a pipe, a device or simply the wrong file. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs'

/** For certificates, keys, revocation lists and kubeconfig files. A system's CA bundle has about 200 kB. */
export const MAX_TLS_FILE_BYTES = 32 * 2 ** 20
/** For a store's password or token. */
export const MAX_SECRET_FILE_BYTES = 64 * 2 ** 10

const CHUNK_BYTES = 65_536

export class FileTooLargeError extends Error {
  constructor(maxBytes: number) {
    super(`it is larger than ${maxBytes < 2 ** 20 ? `${maxBytes / 2 ** 10} KiB` : `${maxBytes / 2 ** 20} MiB`}`)
  }
}

/** @throws FileTooLargeError as soon as the file proves to be larger than `maxBytes`, or the error of `node:fs`. */
export function readFileUpTo(path: string, maxBytes: number): Buffer {
  const file = openSync(path, 'r')
  try {
    // The size of a pipe or a device says nothing.
    const stats = fstatSync(file)
    if (stats.isFile() && stats.size > maxBytes) throw new FileTooLargeError(maxBytes)
    const chunk = Buffer.allocUnsafe(CHUNK_BYTES)
    const chunks: Buffer[] = []
    for (let total = 0; total <= maxBytes;) {
      const length = readSync(file, chunk, 0, chunk.length, null)
      if (length === 0) return Buffer.concat(chunks)
      chunks.push(Buffer.from(chunk.subarray(0, length)))
      total += length
    }
    throw new FileTooLargeError(maxBytes)
  } finally {
    closeSync(file)
  }
}

/** Returns a code such as `ENOENT`, or else the message. */
export const fileProblem = (error: unknown): string => (error as NodeJS.ErrnoException).code ?? (error as Error).message
