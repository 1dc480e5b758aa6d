import { formatAddress } from '../../util/address.js'

/** The part of a mysql2 connection's `config` that says where it leads. */
export interface AddressConfig {
  readonly host?: string
  readonly port?: number
  readonly socketPath?: string
  readonly database?: string
}

export function formatLocation({ config = {} }: { readonly config?: AddressConfig }): string {
  const { host = 'localhost', port = 3_306, socketPath, database } = config
  const at = socketPath ?? formatAddress({ host, port })
  return `mysql at ${at}${database ? `, database ${database}` : ''}`
}
