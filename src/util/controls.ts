/** Control and bidirectional formatting characters. */
export const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/gu

const hex = (character: string, digits: number): string => character.charCodeAt(0).toString(16).padStart(digits, '0')

export function escapeControls(text: string): string {
  return text.replace(UNPRINTABLE, (character) => {
    if (character === '\n') return '\\n'
    if (character === '\t') return '\\t'
    return character < '\u0100' ? `\\x${hex(character, 2)}` : `\\u${hex(character, 4)}`
  })
}

/** Escapes the unprintable characters that `JSON.stringify` leaves. JSON parses to the same value afterwards. */
export const escapeJson = (json: string): string =>
  json.replace(UNPRINTABLE, (character) => (character < ' ' ? character : `\\u${hex(character, 4)}`))
