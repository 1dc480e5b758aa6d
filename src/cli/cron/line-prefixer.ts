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
    this.#pending = lines.pop() ?? ''
    if (this.#pending.length >= MAX_PENDING_BYTES) {
      // The last character stays, because its UTF-8 may be incomplete, and a line must not end twice.
      const kept = /[\xc0-\xff][\x80-\xbf]*$/.exec(this.#pending.slice(-4))?.[0].length ?? 1
      lines.push(this.#pending.slice(0, -kept))
      this.#pending = this.#pending.slice(-kept)
    }
    return Buffer.from(lines.map((line) => `${this.#prefix}${line}\n`).join(''), 'latin1')
  }

  /** Ends an unfinished line. */
  flush(): Buffer {
    return this.push(Buffer.from(this.#pending === '' ? '' : '\n'))
  }
}
