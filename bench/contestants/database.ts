import type { Contestant, Entry, Setup } from './contestant.js'

/** Creates an entry for a store other than Redis, for which no server-side counters are collected. */
export const entry = (name: string, note: string, open: (setup: Setup) => Promise<Contestant>): Entry => ({
  name,
  note,
  open,
  sends: [],
  isRedlock: false,
  isPeer: false,
  serverKey: (key) => key,
})
