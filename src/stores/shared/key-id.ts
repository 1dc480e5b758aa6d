import type { Key } from '../../store.js'

/** Returns a string that identifies a key in an in-memory map. It is never stored. */
export const keyId = ({ namespace, name }: Key): string => `${namespace.length}:${namespace}${name}`
