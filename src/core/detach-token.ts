/** The token that passes a detached lease to another process: `hf1.<base64url JSON array>.<checksum>`. */
import { createHash } from 'node:crypto'
import type { Adoption } from '../store.js'

export type DetachedLease = Pick<Adoption, 'key' | 'owner' | 'fence' | 'ttlMs' | 'lockDelayMs' | 'state'>

/** The longest key and namespace, written entirely as escapes, take about 10,000 characters. */
const MAX_TOKEN_LENGTH = 65_536

/** Detects accidental damage. It is the owner token inside that proves ownership. */
const checksumOf = (payload: string): string => createHash('sha256').update(payload).digest('base64url').slice(0, 8)

export function encodeToken({ key, owner, fence, ttlMs, lockDelayMs, state }: DetachedLease): string {
  const fields = [key.namespace, key.name, owner, String(fence), ttlMs, lockDelayMs, state]
  const payload = Buffer.from(JSON.stringify(fields)).toString('base64url')
  return `hf1.${payload}.${checksumOf(payload)}`
}

/** @throws TypeError if the token is damaged. The message does not quote it, because it is a secret. */
export function decodeToken(token: unknown): DetachedLease {
  // A token that was read from a file or a pipe usually ends with a newline.
  const text = typeof token === 'string' ? token.trim() : ''
  const lease = text.length <= MAX_TOKEN_LENGTH && parse(text)
  if (lease && encodeToken(lease) === text) return lease
  throw new TypeError('invalid lease token: it must be the complete, unchanged string that detach() returned')
}

function parse(token: string): DetachedLease | null {
  try {
    const json = Buffer.from(token.split('.')[1] ?? '', 'base64url').toString()
    const [namespace, name, owner, fence, ttlMs, lockDelayMs, state] = JSON.parse(json)
    const isValid =
      [namespace, name, owner, state].every((text) => typeof text === 'string') &&
      [ttlMs, lockDelayMs].every((ms) => Number.isSafeInteger(ms) && ms >= 0) &&
      /^\S+$/.test(owner) &&
      /^\d+$/.test(fence)
    return isValid ? { key: { namespace, name }, owner, fence: BigInt(fence), ttlMs, lockDelayMs, state } : null
  } catch {
    return null
  }
}
