import { KNOWN_SCHEMES } from '../../connect/store-url.js'

/** Returns a message suffix if an argument looks like a store URL, or else ''. */
export const storeUrlHint = (key: string): string =>
  /^(?:sqlite:|[a-z+]+:\/\/)/i.test(key) && KNOWN_SCHEMES.includes(key.slice(0, key.indexOf(':')).toLowerCase())
    ? '; to select a store, put --store before its URL'
    : ''

/** After `sqlite:`, only what is clearly a file counts, because a key such as `sqlite:vacuum` is an ordinary name. */
export const isStoreUrl = (key: string): boolean =>
  storeUrlHint(key) !== '' && /^[^:]+:(?:~|\.*\/|.*\.(?:db|sqlite3?)(?:\?|$))/i.test(key)
