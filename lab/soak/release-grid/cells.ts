/** A cell is one program with its settings, on one network, under one fault. */
import { SeededRandom } from '../../../src/verification/simulation/random.js'

export interface Cell {
  readonly store: 'pg' | 'mysql' | 'redis'
  /** The size of the application's pool, unless holdfast opens its own. */
  readonly pool?: 'url' | number
  /** How many queries the pool's listener awaits on each new connection. */
  readonly listener?: number
  /** The pool's timeout for logins. With 0, the driver's default applies. */
  readonly timeout?: number
  readonly password?: 'text' | 'async'
  /** Whether the application runs its own queries on the pool. */
  readonly app?: 'idle' | 'busy'
  readonly program: (typeof DIMENSIONS.program)[number] | 'slow-stop'
  /** How long the program `occasional` is idle between its two locks. */
  readonly pause?: number
  readonly ttl: number
  readonly rtt: number
  /** What each login takes in addition to its round trips. */
  readonly login: number
  readonly fault: (typeof DIMENSIONS.fault)[number] | 'lost-replies'
  /** The fault's length as a fraction of the TTL. */
  readonly outage?: number
  /** Node.js queues all lookups but two. A replacement of `dns.lookup` may run them all at once. */
  readonly resolver?: (typeof DIMENSIONS.resolver)[number]
}

export type Dimensions = Readonly<Record<string, readonly (string | number)[]>>

/** Times are in milliseconds. Whether a dimension applies depends only on those before it. */
export const DIMENSIONS = {
  store: ['pg', 'mysql', 'redis'],
  pool: ['url', 2, 5, 10],
  listener: [0, 1, 2],
  timeout: [0, 5_000],
  password: ['text', 'async'],
  app: ['idle', 'busy'],
  program: ['holder', 'locks', 'service', 'script', 'occasional', 'stopped'],
  pause: [12_000],
  ttl: [3_000, 5_000, 10_000, 30_000],
  rtt: [1, 60],
  login: [0, 100],
  fault: [
    'none',
    'reset',
    'refused',
    'frozen',
    'silent',
    'lost-logins',
    'lost-then-refused',
    'slow-logins',
    'slow-lookups',
    'lost-lookup',
  ],
  outage: [0.2, 0.4],
  resolver: ['node', 'replaced'],
} as const

export const PLAIN: Cell = { store: 'pg', pool: 'url', program: 'holder', ttl: 10_000, rtt: 1, login: 0, fault: 'none' }
const SHARED: Cell = { ...PLAIN, pool: 10, listener: 0, timeout: 5_000, password: 'text', app: 'idle' }
const SLOW_RESOLVER = { store: 'redis', login: 100, fault: 'slow-lookups', resolver: 'replaced' } as const
const onBothTables = (cell: Cell): Cell[] => [cell, { ...cell, store: 'mysql' }]

/** Every run includes these, because a seed can miss a fault. Add a cell for each new regression. */
export const PAST_REGRESSIONS: Readonly<Record<string, readonly Cell[]>> = {
  '0.8.0 freed a key while its work was stopping': [
    { store: 'redis', program: 'slow-stop', ttl: 10_000, rtt: 60, login: 0, fault: 'lost-replies', outage: 1 },
  ],
  '0.9.0 failed a call after an idle pause': [
    { ...PLAIN, store: 'mysql', program: 'occasional', pause: 200_000, rtt: 60, login: 1_500 },
  ],
  "0.9.1 crashed in a pool's listener at shutdown": [1, 2].map((listener) => ({
    ...SHARED,
    listener,
    program: 'script',
    login: 300,
  })),
  '0.9.1 lost a lease to one slow lookup': onBothTables({ ...PLAIN, fault: 'lost-lookup' }),
  '0.9.1 lost a short lease to lost logins': onBothTables({ ...PLAIN, ttl: 5_000, fault: 'lost-logins', outage: 0.4 }),
  '0.9.1 flooded a server that refused logins': onBothTables({
    ...PLAIN,
    program: 'locks',
    fault: 'lost-then-refused',
    outage: 1,
  }),
  'the limit on lookups delayed recovery with a replaced dns.lookup': [
    { ...SLOW_RESOLVER, program: 'locks', ttl: 5_000, rtt: 60, outage: 0.4 },
    { ...SLOW_RESOLVER, program: 'locks', ttl: 10_000, rtt: 1, outage: 0.2 },
  ],
}

export const sharesPool = ({ pool }: Partial<Cell>): boolean => typeof pool === 'number'
export const hasLookupFault = ({ fault }: Partial<Cell>): boolean => fault === 'slow-lookups' || fault === 'lost-lookup'
export const outageMs = ({ ttl, outage = 0 }: Cell): number => ttl * outage

function applies(cell: Partial<Cell>, name: string): boolean {
  if (name === 'pool') return cell.store !== 'redis'
  if (name === 'pause') return cell.program === 'occasional'
  if (name === 'outage') return cell.fault !== 'none' && cell.fault !== 'reset' && cell.fault !== 'lost-lookup'
  if (name === 'resolver') return cell.store === 'redis' && hasLookupFault(cell)
  if (name === 'password') return cell.store === 'pg' && sharesPool(cell)
  return sharesPool(cell) || !['listener', 'timeout', 'app'].includes(name)
}

const wordsOf = (cell: Cell): string[] =>
  (Object.keys(DIMENSIONS) as (keyof Cell)[]).filter((name) => name in cell).map((name) => `${name}=${cell[name]}`)

/** As arguments of the soak, these words repeat the cell. */
export const nameOf = (cell: Cell): string => wordsOf(cell).join(' ')

/** Replaces the values of the dimensions that are given as `name=value,value`. */
export function narrow(words: readonly string[]): Dimensions {
  const usual: Dimensions = DIMENSIONS
  const fixedWords = Object.values(PAST_REGRESSIONS).flat().flatMap(wordsOf)
  const entries = words.map((word) => {
    const [name = '', list = ''] = word.split('=')
    const known = usual[name]
    if (!known) throw new Error(`unknown dimension in ${word}. Valid names: ${Object.keys(usual).join(', ')}`)
    const parse = (text: string) => {
      if (/^\d+(?:\.\d+)?$/.test(text) && known.some(Number.isFinite)) return Number(text)
      if (known.includes(text) || fixedWords.includes(`${name}=${text}`)) return text
      throw new Error(`invalid value in ${word}. The usual values are ${known.join(', ')}`)
    }
    return [name, list.split(',').map(parse)]
  })
  return { ...usual, ...Object.fromEntries(entries) }
}

export function everyCell(dimensions: Dimensions): Cell[] {
  let cells: Partial<Cell>[] = [{}]
  for (const [name, values] of Object.entries(dimensions))
    cells = cells.flatMap((cell) => (applies(cell, name) ? values.map((each) => ({ ...cell, [name]: each })) : [cell]))
  return cells as Cell[]
}

const CANDIDATES = 1_500
/** One covering has too few combinations of three or four values, which most faults need. */
const COVERINGS = 4

/** Returns cells in which each pair of values occurs several times. */
export function drawCells(dimensions: Dimensions, seed: number): Cell[] {
  const random = new SeededRandom(seed)
  const draw = () =>
    everyCell(Object.fromEntries(Object.entries(dimensions).map(([name, values]) => [name, [random.pick(values)]])))
  const cells = Array.from({ length: COVERINGS }, () => coverPairs(Array.from({ length: CANDIDATES }, draw).flat()))
  return [...new Map(cells.flat().map((cell) => [nameOf(cell), cell])).values()]
}

/** Keeps choosing the candidate that has the most pairs of values which no chosen one has. */
function coverPairs(cells: readonly Cell[]): Cell[] {
  const pairsOf = (cell: Cell) => wordsOf(cell).flatMap((a, i, all) => all.slice(0, i).map((b) => `${a} ${b}`))
  const candidates = cells.map((cell) => ({ cell, pairs: pairsOf(cell) }))
  const chosen: Cell[] = []
  for (;;) {
    const best = candidates.reduce((a, b) => (b.pairs.length > a.pairs.length ? b : a))
    const covered = new Set(best.pairs)
    if (covered.size === 0) return chosen
    chosen.push(best.cell)
    for (const each of candidates) each.pairs = each.pairs.filter((pair) => !covered.has(pair))
  }
}
