import type { Key } from '../../store.js'

/** Identifies a key in a map. Its format must stay, because a SQL table stores it in a reservation's row. */
export const keyId = ({ namespace, name }: Key): string => `${namespace.length}:${namespace}${name}`
