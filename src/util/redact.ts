import { escapeJson } from './controls.js'

/**
 * Masks the credentials and parameters of a store URL. It accepts malformed URLs, since error messages quote them.
 * Everything up to the last `@` is masked, because a password may contain `/`, `@` and `:`. Without an `@`, the
 * authority is masked unless it is a valid host list.
 */
export function redactUrl(text: string): string {
  const nestedUrl = text.indexOf('://', 'sqlite:'.length + 1)
  if (/^sqlite:(?!\/\/[^/])/i.test(text) && (nestedUrl === -1 || !text.includes('@', nestedUrl))) return text
  const [, scheme = '', whole = text] = /^([a-z][a-z0-9+.-]*:(?:\/\/)?)(.*)$/is.exec(text) ?? []
  // This @ may end the credentials or be part of a parameter, so both sides may be secret.
  const parameter = whole.search(/\?|(?:password|pwd)\s*=/i)
  if (parameter !== -1 && parameter < whole.lastIndexOf('@')) return `${scheme}***`
  if (mayHaveEncodedSeparator(whole)) return `${scheme}***`
  const rest = whole.replace(/((?:password|pwd)\s*=).*/is, '$1***')
  const at = rest.lastIndexOf('@')
  if (at === -1 && !scheme.endsWith('//')) return scheme + rest
  const masked = at === -1 ? maskInvalidHosts(rest) : `***@${rest.slice(at + 1)}`
  const query = masked.indexOf('?')
  return scheme + (query === -1 ? masked : `${masked.slice(0, query)}?***`)
}

/** If the `@` before the host was encoded, and one in the password was not, the password goes on after the last `@`. */
export const mayHaveEncodedSeparator = (url: string): boolean => url.includes('%40', url.lastIndexOf('@'))

const HOST = /^(?:\[[0-9a-f:.]+\]|[\w.-]+)(?::\d{1,5})?$/i

function maskInvalidHosts(rest: string): string {
  const hosts = rest.split(/[/?]/, 1)[0] ?? ''
  return hosts === '' || hosts.split(',').every((host) => HOST.test(host)) ? rest : '***'
}

/** Where credentials begin: after a store's scheme, or after any `://` that is followed by `user:` and not a port. */
const CREDENTIALS = new RegExp(
  String.raw`(?:redis|valkey|postgres|mysql|mariadb|etcd|zookeeper|kubernetes|mongodb|dynamodb)[\w+]{0,16}://(?!/)` +
    String.raw`|://(?=[^/:[]*:(?!\d{1,5}/|//))`,
  'i',
)
/** `encodeURIComponent()` leaves an apostrophe as it is, so one within a word does not end the password. */
const PASSWORD_PARAMETER = /([?&;,\s](?:[a-z]{0,32}password|pwd|authMechanismProperties)=)(?:[^\s&'"\\]+|'(?=[\w%]))+/gi
/** Messages use these to show the syntax. */
const PLACEHOLDERS = ['://user:password@', '://:password@']

/** Returns `://user:password@` from a value that contains a URL with credentials, or `null`. */
export function findCredentials(value: string): string | null {
  // The @ before the host may have been encoded by mistake. A password in a parameter must keep its name, to be found.
  const extended = /^.*@(?:\S*%40)?|^.*:\/\/[^/?\s]*%40/s.exec(value)?.[0] ?? ''
  const plain = value.slice(0, value.lastIndexOf('@') + 1)
  const head = extended.slice(plain.length).search(PASSWORD_PARAMETER) < 0 ? extended : plain
  const match = CREDENTIALS.exec(head)
  const found = match && head.slice(match.index + match[0].length - '://'.length)
  return found === null || PLACEHOLDERS.includes(found) ? null : found
}

function maskCredentials(value: string): string {
  const found = findCredentials(value)
  return found === null ? value : value.replace(found, '://***@')
}

/** `://user:`, but not a host and its port, nor credentials that are masked already. */
const USER = /:\/\/(?!\*\*\*@)[^/:[]*:(?!(?:\d{1,5}|port)[/,?]|\/\/)/

/** Records hold shortened names. The cut may have removed the `@`, so the password may reach as far as the `…`. */
function maskShortened(word: string): string {
  const end = word.lastIndexOf('…')
  const start = end === -1 ? -1 : word.slice(0, end).search(USER)
  return start === -1 ? word : `${word.slice(0, start)}://***${word.slice(end)}`
}

const maskWord = (word: string): string => (word.includes('://') ? maskCredentials(maskShortened(word)) : word)

/** Masks the passwords of the URLs in any text. Unlike {@link redactUrl}, it leaves everything else as it is. */
export const redactText = (text: string): string => text.replace(/\S+/g, maskWord).replace(PASSWORD_PARAMETER, '$1***')

/** Like {@link redactText}, for a single value, in which a password may contain spaces. */
export const redactValue = (value: string): string => redactText(maskCredentials(value))

const MAX_SHOWN_LENGTH = 200

/** Shortens text for a message. Redact it first, because the cut can remove the `@` that marks a password. */
export const shorten = (text: string): string =>
  text.length > MAX_SHOWN_LENGTH ? `${text.slice(0, MAX_SHOWN_LENGTH).toWellFormed()}…` : text

/** Quotes invalid input for a message. */
export const quoteInput = (value: string): string => escapeJson(JSON.stringify(shorten(redactValue(value))))
