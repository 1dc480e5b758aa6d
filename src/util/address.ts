/** Where a server is. */
export interface Address {
  readonly host: string
  readonly port: number
}

/** `host:port`, IPv6 in brackets. */
export const formatAddress = ({ host, port }: Address): string => `${host.includes(':') ? `[${host}]` : host}:${port}`

/** Where an address that is told is reached from here: `natMap` of ioredis, `nodeAddressMap` of node-redis. By `host:port`. */
export type AddressMap = Readonly<Record<string, Address>> | ((address: string) => Address | null | undefined)

export function mapAddress(map: AddressMap | null | undefined, address: Address): Address {
  const name = `${address.host}:${address.port}`
  return (typeof map === 'function' ? map(name) : map?.[name]) ?? address
}
