import { printable } from './output.js'

/** Quotes a word so that it is safe to display and to paste into a shell. */
export function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word
  const shown = printable(word)
  return shown === word ? `'${word.replaceAll("'", "'\\''")}'` : `$'${shown.replaceAll("'", "\\'")}'`
}

export const shellLine = (words: readonly string[]): string => words.map(shellWord).join(' ')
