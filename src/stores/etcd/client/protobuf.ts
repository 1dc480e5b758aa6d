/** The part of Protocol Buffers that etcd's messages need: https://protobuf.dev/programming-guides/encoding/ */

const VARINT = 0
const FIXED_64 = 1
const BYTES = 2
const FIXED_32 = 5

/** Encodes an integer field. Zero is the default value and is omitted. */
export function int(field: number, value: bigint | number): Buffer {
  if (value === 0 || value === 0n) return EMPTY
  return Buffer.from(varint(value, varint(field << 3)))
}

/** Encodes a string, bytes or embedded message field. */
export function bytes(field: number, value: string | Uint8Array): Buffer {
  const length = typeof value === 'string' ? Buffer.byteLength(value) : value.length
  const header = varint(length, varint((field << 3) | BYTES))
  const encoded = Buffer.allocUnsafe(header.length + length)
  encoded.set(header)
  if (typeof value === 'string') encoded.write(value, header.length)
  else encoded.set(value, header.length)
  return encoded
}

export const message = (...fields: readonly Uint8Array[]): Buffer => Buffer.concat(fields)

const EMPTY = Buffer.alloc(0)

/** Appends the encoded value to `octets`. */
function varint(value: bigint | number, octets: number[] = []): number[] {
  if (typeof value === 'number' && value >= 0 && value < 2 ** 31) {
    let rest = value
    for (; rest > 0x7f; rest >>>= 7) octets.push((rest & 0x7f) | 0x80)
    octets.push(rest)
    return octets
  }
  let rest = BigInt.asUintN(64, BigInt(value))
  for (; rest > 0x7fn; rest >>= 7n) octets.push(Number(rest & 0x7fn) | 0x80)
  octets.push(Number(rest))
  return octets
}

/** A decoded message. Absent fields read as their type's default value. */
export class ProtoMessage {
  readonly #ints = new Map<number, bigint>()
  readonly #contents = new Map<number, Buffer[]>()

  /** @throws Error if the buffer is not a valid protobuf message. */
  constructor(from: Buffer) {
    let at = 0
    const readVarint = (): bigint => {
      let value = 0n
      for (let shift = 0n; shift < 70n; shift += 7n) {
        const octet = from[at++]
        if (octet === undefined) break
        value |= BigInt(octet & 0x7f) << shift
        if (octet < 0x80) return value
      }
      throw new Error('invalid response: malformed protobuf integer')
    }
    // Most tags and lengths fit in one byte, and need no bigint.
    const readNumber = (): number => ((from[at] ?? 0x80) < 0x80 ? (from[at++] as number) : Number(readVarint()))
    const take = (length: number): Buffer => {
      if (at + length > from.length) throw new Error('invalid response: truncated protobuf message')
      at += length
      return from.subarray(at - length, at)
    }
    while (at < from.length) {
      const tag = readNumber()
      const [field, kind] = [tag >>> 3, tag & 7]
      if (kind === VARINT) this.#ints.set(field, readVarint())
      else if (kind === BYTES) {
        const content = take(readNumber())
        const predecessor = this.#contents.get(field)
        if (predecessor) predecessor.push(content)
        else this.#contents.set(field, [content])
      } else if (kind === FIXED_64 || kind === FIXED_32) take(kind === FIXED_64 ? 8 : 4)
      else throw new Error(`invalid response: unknown protobuf wire type ${kind}`)
    }
  }

  /** Reads a signed 64-bit integer. */
  int(field: number): bigint {
    return BigInt.asIntN(64, this.#ints.get(field) ?? 0n)
  }

  flag(field: number): boolean {
    return this.int(field) !== 0n
  }

  text(field: number): string {
    return this.#contents.get(field)?.at(-1)?.toString() ?? ''
  }

  texts(field: number): string[] {
    return this.#contents.get(field)?.map(String) ?? []
  }

  message(field: number): ProtoMessage {
    return new ProtoMessage(this.#contents.get(field)?.at(-1) ?? EMPTY)
  }

  messages(field: number): ProtoMessage[] {
    return this.#contents.get(field)?.map((content) => new ProtoMessage(content)) ?? []
  }
}
