/** A line is divided once this much of it waits for its end. */
const MAX_PENDING_BYTES = 65_536

/** Turns chunks of output into whole lines with a prefix. Latin-1 keeps every byte as it is. */
export class LinePrefixer {
  readonly #prefix: string
  #pending = ''

  constructor(prefix: string) {
    this.#prefix = Buffer.from(prefix).toString('latin1')
  }

  push(chunk: Buffer): Buffer {
    const lines = (this.#pending + chunk.toString('latin1')).split('\n')
    this.#pending = (lines.at(-1) ?? '').length < MAX_PENDING_BYTES ? (lines.pop() ?? '') : ''
    return Buffer.from(lines.map((line) => `${this.#prefix}${line}\n`).join(''), 'latin1')
  }

  /** Ends an unfinished line. */
  flush(): Buffer {
    return this.push(Buffer.from(this.#pending === '' ? '' : '\n'))
  }
}
