/** The parts of a store's URL as text, for whoever has to ask the same store again. */
import { type Address, formatAddress } from '../../util/address.js'
import type { Credentials } from './url-parts.js'

export const hostsText = (endpoints: readonly Address[]): string => endpoints.map(formatAddress).join(',')

/** With its question mark; nothing where nothing is set. */
export function queryText(parameters: Readonly<Record<string, string | undefined>>): string {
  const written = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${encodeURIComponent(value).replaceAll('%2F', '/')}`],
  )
  return written.length > 0 ? `?${written.join('&')}` : ''
}

/** What stands before the hosts. `login` takes the place of user and password. */
export function loginText(credentials: Credentials | null, login?: string): string {
  if (credentials === null) return ''
  const { username, password } = credentials
  return `${login ?? [username, ...(password === '' ? [] : [password])].map(encodeURIComponent).join(':')}@`
}
