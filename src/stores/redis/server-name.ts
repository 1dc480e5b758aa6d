import { isIP } from 'node:net'

/** Returns the TLS option for SNI, which neither driver sets. SNI does not allow IP addresses. */
export const serverNameOption = (host: string | undefined): { readonly servername?: string } =>
  host && isIP(host) === 0 ? { servername: host } : {}
