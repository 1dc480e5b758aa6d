import { PIPE_BUF } from '../output/output.js'

const MAX_PENDING_BYTES = 1_048_576

/** Holds back the end of a chunk that may divide a line, so that no other job's output can land inside that line. */
export class LineKeeper {
  #pending: Buffer = Buffer.alloc(0)

  push(chunk: Buffer): Buffer {
    const bytes = Buffer.concat([this.#pending, chunk])
    // Only a full pipe divides a write. A short chunk, such as a prompt, therefore ends where a write has ended.
    const end = chunk.length < PIPE_BUF || bytes.length > MAX_PENDING_BYTES ? bytes.length : bytes.lastIndexOf('\n') + 1
    this.#pending = bytes.subarray(end)
    return bytes.subarray(0, end)
  }

  flush(): Buffer {
    return this.push(Buffer.alloc(0))
  }
}
