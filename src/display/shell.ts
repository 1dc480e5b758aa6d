import { escapeControls, UNPRINTABLE } from '../util/controls.js'
import { redactValue } from '../util/redact.js'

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

/** As the value of `--store`, this refers to the variable. */
export const STORE_VARIABLE = '$HOLDFAST_STORE'
/** Stands for a URL that cannot be shown. A masked one would look complete, and log in as `***`. */
export const STORE_PLACEHOLDER = 'YOUR_STORE_URL'

function storeWord(url: string): string {
  const isMasked = redactValue(url) !== url
  if (url === STORE_VARIABLE || (isMasked && url === process.env.HOLDFAST_STORE)) return `"${STORE_VARIABLE}"`
  return isMasked ? STORE_PLACEHOLDER : shellWord(url)
}

/** Builds a command line of holdfast that contains no credentials. `operands` are never taken for flags. */
export function commandLine(command: string, flags: readonly string[], operands: readonly string[] = []): string {
  const flagWord = (word: string, index: number) => {
    if (flags[index - 1] === '--store') return storeWord(word)
    return word.startsWith('--store=') ? `--store=${storeWord(word.slice('--store='.length))}` : shellWord(word)
  }
  return ['holdfast', command, ...flags.map(flagWord), ...operands.map(shellWord)].join(' ')
}

/** Builds a command line for one key. It never names another key, as a masked word would, or one that ends at a NUL. */
export function keyCommand(command: string, key: string, flags: readonly string[]): string {
  if ([key, ...flags].some((word) => word.includes('\0'))) return '# use the library because a shell cannot pass a NUL'
  // In the finished line, the key follows a space.
  if (redactValue(` ${key}`) !== ` ${key}`) return commandLine(command, flags, ['YOUR_KEY'])
  return commandLine(command, flags, key.startsWith('-') ? ['--', key] : [key])
}
