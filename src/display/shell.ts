import { redactValue } from '../util/redact.js'
import { escapeControls, UNPRINTABLE } from './controls.js'

/** Quotes a word so that it is safe to display and to paste into a shell. A password in it is masked. */
export function shellWord(value: string): string {
  const word = redactValue(value)
  // zsh expands a leading =.
  if (/^(?!=)[\w@%+=:,./-]+$/.test(word)) return word
  // fish reads \\ and \' as escapes even inside single quotes, so such a backslash goes outside them.
  if (escapeControls(word) === word) return `'${word.replace(/'|\\(?=['\\]|$)/g, "'\\$&'")}'`
  // With \' for a quote, a shell that lacks $'…' would run the rest of the word.
  return `$'${word.replaceAll('\\', '\\\\').replaceAll("'", '\\x27').replace(UNPRINTABLE, escapeBytes)}'`
}

/** Escapes each UTF-8 byte, because the meaning of \u depends on the shell's locale. */
const escapeBytes = (character: string): string =>
  character < '\x80' ? escapeControls(character) : Buffer.from(character).toString('hex').replace(/../g, '\\x$&')

export const shellLine = (words: readonly string[]): string => words.map(shellWord).join(' ')

export const keyCommand = (command: string, key: string, flags: readonly string[]): string =>
  shellLine(['holdfast', command, ...flags, ...(key.startsWith('-') ? ['--'] : []), key])
