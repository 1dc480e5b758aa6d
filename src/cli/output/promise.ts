/** What the traits of a store mean, in plain words. */
import type { StoreTraits } from '../../store.js'
import { leastTtlOfRun } from '../run/plan.js'
import { writtenDuration } from './duration.js'

const WHO = {
  process: 'this process',
  host: 'the processes of this host',
  network: 'everybody who reaches it',
} as const

const ENDS = {
  'server-clock':
    'A lease that nobody renews ends with its ttl, by the clock of the server: who moves that clock, or lets it forget, breaks it.',
  'host-clock': 'A lease that nobody renews ends with its ttl, by the clock of this host.',
  session:
    'A lease ends with the session of its holder at the server: soon after the process dies, some seconds after its ttl when its host vanishes or it hangs.',
} as const

const FENCES = {
  durable: 'Fences grow with each holder, through restarts too.',
  volatile: 'Fences grow with each holder; after a loss of data, as long as the clock does not go back.',
  none: 'There are no fences: a late write of an old holder cannot be told from one of the new.',
} as const

const REVOKE = {
  'refuses-renewal': 'An operator can ask for a lease back, and its holder has to let go.',
  asks: 'An operator can ask for a lease back; a holder that does not listen keeps it.',
  'force-only': 'An operator can free a key only by force.',
} as const

/** `runs`: whether `holdfast run` can use it. */
export function promiseOf(traits: StoreTraits, runs: boolean): string[] {
  const wait = `${traits.order === 'fifo' ? 'Who asked first has it first' : 'Who waits has it in any order'}, ${
    traits.wakeup === 'notify' ? 'and is told at once' : 'and asks again and again'
  }.`
  const leastMs = leastTtlOfRun()
  const forRun = runs && traits.ttlMinMs < leastMs ? `, with run from ${writtenDuration(leastMs)}` : ''
  return [
    `One holder at a time, among ${WHO[traits.scope]}.`,
    ENDS[traits.expiry],
    FENCES[traits.fencing],
    wait,
    REVOKE[traits.revoke],
    `The ttl may be from ${writtenDuration(traits.ttlMinMs)} to ${writtenDuration(traits.ttlMaxMs)}${forRun}.`,
    ...(runs ? [] : ['It is for programs only: run needs leases that outlive a dead process.']),
  ]
}
