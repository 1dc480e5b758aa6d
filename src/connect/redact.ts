/**
 * Masks the credentials and parameters of a store URL. It accepts malformed URLs, since error messages quote them.
 * Everything up to the last `@` is masked, because a password may contain `/`, `@` and `:`. Without an `@`, the
 * authority is masked unless it is a valid host list.
 */
export function redactUrl(text: string): string {
  if (/^sqlite:(?!\/\/[^/])/i.test(text) && !/.:\/\/.*@/s.test(text.slice('sqlite:'.length))) return text
  const [, scheme = '', whole = text] = /^([a-z][a-z0-9+.-]*:(?:\/\/)?)(.*)$/is.exec(text) ?? []
  // This @ may end the credentials or be part of a parameter, so both sides may be secret.
  const parameter = whole.search(/\?|(?:password|pwd)\s*=/i)
  if (parameter !== -1 && parameter < whole.lastIndexOf('@')) return `${scheme}***`
  const rest = whole.replace(/((?:password|pwd)\s*=).*/is, '$1***')
  const at = rest.lastIndexOf('@')
  if (at === -1 && !scheme.endsWith('//')) return scheme + rest
  const masked = at === -1 ? maskInvalidHosts(rest) : `***@${rest.slice(at + 1)}`
  const query = masked.indexOf('?')
  return scheme + (query === -1 ? masked : `${masked.slice(0, query)}?***`)
}

const HOST = /^(?:\[[0-9a-f:.]+\]|[\w.-]+)(?::\d{1,5})?$/i

function maskInvalidHosts(rest: string): string {
  const hosts = rest.split(/[/?]/, 1)[0] ?? ''
  return hosts === '' || hosts.split(',').every((host) => HOST.test(host)) ? rest : '***'
}
