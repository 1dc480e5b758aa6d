/** Issues certificates (RFC 5280) without the `openssl` program, and for any period. */
import { generateKeyPairSync, type KeyObject, sign } from 'node:crypto'
import { isIPv4 } from 'node:net'

const [INTEGER, BITS, OCTETS, OID, TEXT, TIME, SEQUENCE, SET] = [0x02, 0x03, 0x04, 0x06, 0x0c, 0x17, 0x30, 0x31]
const [VERSION, EXTENSIONS, DNS_NAME, IP_ADDRESS] = [0xa0, 0xa3, 0x82, 0x87]

function der(tag: number, ...parts: (Buffer | string | number[])[]): Buffer {
  const body = Buffer.concat(parts.map((part) => Buffer.from(part)))
  const { length } = body
  const size = length < 128 ? [length] : length < 256 ? [0x81, length] : [0x82, length >> 8, length & 255]
  return Buffer.concat([Buffer.from([tag, ...size]), body])
}

const sequence = (...parts: Buffer[]) => der(SEQUENCE, ...parts)
const oid = (hex: string) => der(OID, Buffer.from(hex, 'hex'))
const ECDSA_SHA256 = sequence(oid('2a8648ce3d040302'))
const IS_AUTHORITY = sequence(oid('551d13'), der(OCTETS, der(SEQUENCE, [1, 1, 255])))
const commonName = (text: string) => sequence(der(SET, sequence(oid('550403'), der(TEXT, text))))
const inDays = (days: number) =>
  der(TIME, new Date(Date.now() + days * 86_400_000).toISOString().replace(/^\d\d|[-T:]|\.\d+/g, ''))
const newKeys = () => generateKeyPairSync('ec', { namedCurve: 'prime256v1' })

function alternativeName(host: string): Buffer {
  const name = isIPv4(host) ? der(IP_ADDRESS, host.split('.').map(Number)) : der(DNS_NAME, host)
  return sequence(oid('551d11'), der(OCTETS, sequence(name)))
}

export class Authority {
  readonly cert: string
  readonly #keys = newKeys()
  readonly #name: Buffer
  #serial = 0

  constructor(name: string) {
    this.#name = commonName(name)
    this.cert = this.#certify(this.#name, this.#keys.publicKey, IS_AUTHORITY, [-9, 9])
  }

  /** `days` is the period of validity, counted from now. */
  issue(host: string, days = [-1, 1]): { cert: string; key: string; serial: number } {
    const { publicKey, privateKey } = newKeys()
    const cert = this.#certify(commonName('test server'), publicKey, alternativeName(host), days)
    return { cert, key: String(privateKey.export({ type: 'pkcs8', format: 'pem' })), serial: this.#serial }
  }

  revocationList(serial: number): string {
    const revoked = sequence(sequence(der(INTEGER, [1, serial]), inDays(-1)))
    return this.#sign('X509 CRL', sequence(ECDSA_SHA256, this.#name, inDays(-1), inDays(1), revoked))
  }

  #certify(subject: Buffer, key: KeyObject, extension: Buffer, days: number[]): string {
    const header = [der(VERSION, der(INTEGER, [2])), der(INTEGER, [1, ++this.#serial]), ECDSA_SHA256, this.#name]
    const holder = [subject, key.export({ type: 'spki', format: 'der' }), der(EXTENSIONS, sequence(extension))]
    return this.#sign('CERTIFICATE', sequence(...header, sequence(...days.map(inDays)), ...holder))
  }

  #sign(label: string, content: Buffer): string {
    const signed = sequence(content, ECDSA_SHA256, der(BITS, [0], sign('sha256', content, this.#keys.privateKey)))
    return `-----BEGIN ${label}-----\n${signed.toString('base64').replace(/.{1,64}/g, '$&\n')}-----END ${label}-----\n`
  }
}
