/** A znode's data is one of these prefixes followed by the label, in plain text so that any tool can show it. */
const STATES = { held: 'lease ', revoked: 'revoked ' } as const

export const dataOf = (label: string, isRevoked = false): Buffer =>
  Buffer.from((isRevoked ? STATES.revoked : STATES.held) + label)

export function readData(data: Buffer): { readonly label: string; readonly isRevoked: boolean } {
  const text = data.toString()
  const isRevoked = text.startsWith(STATES.revoked)
  return { label: text.slice((isRevoked ? STATES.revoked : STATES.held).length), isRevoked }
}
