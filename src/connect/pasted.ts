/** Removes what surrounds URLs that were copied from dashboards and `.env` files. */
import { InputError } from './input-error.js'

/** In these URLs a trailing space is part of a name that decides which processes exclude each other. */
const ENDS_WITH_NAME = /^(?:sqlite:|zookeeper:\/\/[^/?]*\/[^?]*$|[a-z].*[?&]prefix=[^&]*$)/i

export const unquote = (text: string): string => /^(["'`])(.*)\1$/s.exec(text)?.[2]?.trim() ?? text

/** Removes surrounding whitespace and one pair of quotes. */
export function unwrapUrl(text: string): string {
  return ENDS_WITH_NAME.test(text) && !/\p{Cc}/u.test(text) ? text : unquote(text.trim())
}

/** Splits `HOLDFAST_STORE` at whitespace. The quotes may surround the list or each URL. */
export function splitUrlList(text: string, flags: readonly string[] = []): string[] {
  const split = (list: string) => list.split(/\s+/).filter((word) => word !== '')
  const [first = ''] = split(text)
  const words = split(unquote(first) === first ? unquote(text.trim()) : text)
  const urls = words.filter((word) => !flags.includes(word))
  if (urls.length > 1 && urls.some((word) => !/^["'`]?(?:[a-z][a-z0-9+]*:\/\/|sqlite:|refuse:)/i.test(word))) {
    // No word is shown, because each may be part of a password.
    throw new InputError(
      'HOLDFAST_STORE contains a word that is not a URL; spaces separate URLs, ' +
        'so write a space in a password or path as %20',
    )
  }
  // The comma would otherwise become part of a database name.
  if (urls.slice(0, -1).some((word) => word.endsWith(',') && !ENDS_WITH_NAME.test(word)))
    throw new InputError('HOLDFAST_STORE has commas between its URLs; separate them with spaces only')
  return words
}
