/** Finds and replaces the port in a store URL, where the address may also be the value of a parameter. */
const PORT = /(?<=127\.0\.0\.1(?::|%3A))\d+/

export const portOf = (url: string): number => Number(PORT.exec(url)?.[0])

export const withPort = (url: string, port: number): string => url.replace(PORT, String(port))
