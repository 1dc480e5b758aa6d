/** Draws the configuration of a seed. Each seed uses only some of the patterns, options and faults. */
import { SeededRandom } from '../../../lab/simulation/index.js'
import { OPTION_NAMES } from '../core/option-names.js'
import { DAY_MS, DRAWS, FAULTS, type OptionList, PATTERNS, type Pattern, STORES } from './choices.js'

// biome-ignore lint/suspicious/noExplicitAny: the names come from the product's lists.
export type Options = Record<string, any>

/** What the work does with its lease. */
export interface Behaviour {
  readonly ms: number
  readonly ignoresSignal?: true
  readonly throws?: true
  /** What it does first. */
  readonly step?: 'renew' | 'setLife' | 'inspect' | 'nest' | 'release' | 'resign'
}

export interface Action {
  readonly name: string
  readonly client: number
  readonly at: number
  readonly pattern: Pattern
  readonly method: string
  readonly keys: readonly string[]
  readonly options: Options
  readonly work: Behaviour
  /** The options of `semaphore()` or `readWrite()`. */
  readonly lock?: Options
  /** The number of permits. */
  readonly count?: number
  /** When an election, a schedule or `leaders()` is stopped, counted from `at`. */
  readonly stopAfterMs?: number
  /** The calls that receive the token of this lease, with `at` counted from `detach()`. */
  readonly adopters?: readonly Action[]
}

export interface Fault {
  readonly kind: (typeof FAULTS)[number]
  readonly at: number
  readonly forMs: number
  readonly client: number
  readonly servers: readonly number[]
  readonly way: 'there' | 'back' | 'both'
}

export interface ClientPlan {
  readonly rate: number
  readonly options: Options
  /** Without it, the client closes after all calls have ended. */
  readonly close?: { readonly at: number; readonly options: Options }
}

export interface Plan {
  readonly seed: number
  readonly store: (typeof STORES)[number]
  readonly servers: number
  /** The range of one-way delays. */
  readonly delayMs: readonly [number, number]
  readonly ttlMs: number
  readonly clients: readonly ClientPlan[]
  readonly actions: readonly Action[]
  readonly faults: readonly Fault[]
}

/** The largest difference between the rate of a client's clock and true time. */
export const DRIFT = 0.002

/** Patterns that meet on one key. A writer takes 65 leases, so its mixes are rarer. */
const MIXES: readonly [weight: number, ...Pattern[]][] = [
  [5, 'lease'],
  [4, 'group', 'group', 'lease'],
  [3, 'permit'],
  [4, 'permits', 'permit'],
  [1, 'read', 'write'],
  [4, 'once'],
  [2, 'schedule', 'schedule', 'schedule', 'lease'],
  [1, 'schedule', 'schedule', 'pause', 'trigger'],
  [1, 'once', 'once', 'pause'],
  [3, 'elect', 'elect', 'elect', 'leaders'],
  [2, 'adopt', 'lease'],
]
/** A distribution has keys of its own, so it runs beside the other patterns in some of the seeds. */
const DISTRIBUTES_EVERY = 12
const WEIGHTED_MIXES = MIXES.flatMap(([weight, ...mix]) => Array<Pattern[]>(weight).fill(mix))
const KEYS: Partial<Record<Pattern, string>> = { permit: 'pool', permits: 'pool', read: 'doc', write: 'doc' }

export function drawPlan(seed: number): Plan {
  const random = new SeededRandom(`swarm ${seed}`)
  const pick = <T>(items: readonly T[]) => items[random.below(items.length)] as T
  const times = <T>(count: number, draw: (index: number) => T) => Array.from({ length: count }, (_, i) => draw(i))
  const store = pick(['server', 'server', 'cas', 'quorum-3', ...STORES] as const)
  const servers = Number(store.split('-')[1] ?? 1)
  const delayMs = pick([[0.1, 1] as const, [1, 5] as const, [25, 30] as const])
  // A quorum needs a TTL of about 50 round trips.
  const ttlMs = delayMs[1] > 5 ? 4_000 : pick([1_000, 2_000])
  const spanMs = pick([5, 300, ttlMs])
  const clientCount = 2 + random.below(2)
  const patterns = times(pick([1, 1, 2, 3]), () => pick(WEIGHTED_MIXES)).flat()
  const density = pick([0.15, 0.4, 0.7])
  const everything = new Set(Object.keys(DRAWS))
  const enabled = new Set([...everything].filter(() => random.chance(density)))
  const draw = (option: string, name = '') => DRAWS[option]?.(random, { ttlMs, name })
  const drawOptions = (list: OptionList, name: string, names = enabled): Options =>
    Object.fromEntries(
      OPTION_NAMES[list].flatMap((each) => (names.has(each) && random.chance(0.6) ? [[each, draw(each, name)]] : [])),
    )

  const closes = random.chance(0.3)
  // Only a process with the same lock delay can adopt a lease.
  const common = patterns.includes('adopt') && { namespace: 'default', lockDelayMs: pick([0, draw('lockDelayMs')]) }
  const clients = times(clientCount, (index): ClientPlan => {
    const options = { ttlMs, ...drawOptions('createLeases', `client ${index}`), ...common }
    const rate = 1 + (random.next() * 2 - 1) * DRIFT
    if (!closes || random.chance(0.4)) return { rate, options }
    const close = random.chance(0.3) ? {} : { drainMs: draw('drainMs'), ...drawOptions('close', '', everything) }
    return { rate, options, close: { at: random.next() * (spanMs + pick([0, 500])), options: close } }
  })

  const drawWork = (): Behaviour => ({
    ms: Math.round(pick([0, 30, 300, 300, 0.6 * ttlMs, 1.3 * ttlMs]) * (0.8 + 0.4 * random.next())),
    ...(random.chance(0.25) && { ignoresSignal: true }),
    ...(random.chance(0.2) && { throws: true }),
    ...(random.chance(0.5) && { step: pick(['renew', 'setLife', 'inspect', 'nest', 'release', 'resign'] as const) }),
  })
  const [limit, cron] = [draw('limit') as number, draw('cron') as string]
  const { retries } = drawOptions('schedule', '')
  let count = 0
  function drawAction(pattern: Pattern): Action {
    const name = `call ${++count}`
    const [method, list] = pick(Object.entries(PATTERNS[pattern])) as [string, OptionList]
    const options = drawOptions(list, name)
    const keys = [KEYS[pattern] ?? pick(patterns.includes('group') ? ['a', 'b', 'c'] : ['a', 'a', 'a', 'a', 'b'])]
    const client = random.below(clientCount)
    const action = {
      name,
      client,
      at: random.next() * (pattern === 'schedule' ? Math.min(spanMs, 700) : spanMs),
      pattern,
      method,
      keys,
      options,
      work: drawWork(),
    }
    const stopAfterMs = pick([100, 1_500, 3_500, pattern === 'schedule' ? 4_500 : 1_500]) * (0.5 + random.next())
    switch (pattern) {
      case 'group':
        return { ...action, keys: [...pick(['ab', 'ba', 'cb', 'ca', 'cb', 'fedcba', 'bcdefg'])] }
      case 'permit':
      case 'permits':
        return { ...action, lock: { limit }, count: pattern === 'permit' ? 1 : 1 + random.below(limit) }
      case 'read':
      case 'write':
        return { ...action, lock: drawOptions('readWrite', name) }
      case 'once':
        if (options.timeZone) options.everyMs = DAY_MS
        if (options.everyMs) delete options.slot
        else options.slot ??= draw('slot')
        if (options.history === false) delete options.overdueAfterMs
        return action
      case 'schedule':
        // Replicas agree on these. With a zone, the expression matches only there.
        options.cron = options.timeZone ? cron.replace(/ \* \* /, ' * 21 ') : cron
        delete options.retries
        if (retries) options.retries = retries
        return {
          ...action,
          // Replicas look for triggers every 5 s.
          stopAfterMs: patterns.includes('trigger') && random.chance(0.7) ? 12_000 + stopAfterMs : stopAfterMs,
          work: { ...action.work, ...(retries && random.chance(0.6) && { throws: true }) },
        }
      case 'pause':
      case 'trigger':
        if (options.waitMs === Number.POSITIVE_INFINITY) options.waitMs = 8_000
        // The job must exist first.
        return { ...action, at: pattern === 'trigger' ? 1_000 + action.at : pick([300, 1_000]) + action.at }
      case 'elect':
      case 'leaders':
        return { ...action, stopAfterMs }
      case 'distribute':
        // A replica takes its first key after three seconds.
        return { ...action, keys: ['spread:a', 'spread:b'], stopAfterMs: 3_000 + stopAfterMs }
      case 'revoke': {
        const target = pick(actions)
        return { ...action, at: target.at + pick([5, 200, 600]) * random.next(), keys: [pick(target.keys)] }
      }
      default:
        return action
    }
  }
  function drawHandOff(): Action {
    const { options, ...action } = drawAction('lease')
    const { minHoldMs, ...detachable } = options
    const adopters = times(pick([1, 1, 2]), () => {
      return { ...drawAction('adopt'), keys: action.keys, at: pick([0, 100, 3 * ttlMs]) * random.next() }
    })
    return { ...action, method: 'acquire', options: detachable, adopters }
  }
  const actions: Action[] = times(2 + random.below(4), () => pick(patterns))
    // A second pause would change the end of the first.
    .filter((pattern, index, all) => pattern !== 'pause' || all.indexOf(pattern) === index)
    .map((pattern) => (pattern === 'adopt' ? drawHandOff() : drawAction(pattern)))
    // Each action has its own function, and one client cannot schedule two under a key.
    .filter((action, index, all) => {
      const isTwin = ({ pattern, client }: Action) => pattern === 'schedule' && client === action.client
      return action.pattern !== 'schedule' || all.findIndex(isTwin) === index
    })
  if (random.chance(0.15)) actions.push(drawAction('revoke'))

  function drawFault(kind: Fault['kind']): Fault {
    const first = random.below(servers)
    const minority = Math.floor((servers - 1) / 2)
    const affected = kind === 'minority-down' ? minority : pick([1, minority + 1, servers])
    return {
      kind,
      at:
        kind === 'late-start' || (kind === 'minority-down' && random.chance(0.7))
          ? 0
          : random.next() * (spanMs + pick([0, 300, ttlMs])),
      forMs: Math.round(pick([20, 200, 0.9 * ttlMs, 1.5 * ttlMs])),
      client: random.below(clientCount),
      servers: times(affected, (i) => (first + i) % servers),
      way: pick(['there', 'back', 'both'] as const),
    }
  }
  const isPossible = (kind: Fault['kind']) =>
    kind === 'minority-down' ? servers > 1 : kind !== 'wipe' || store !== 'cas'
  // Half of the seeds have no fault, because the promises about time are strictest there.
  const kinds = random.chance(0.5) ? [] : times(1 + random.below(3), () => pick(FAULTS.filter(isPossible)))
  // Votes split only while a member is down.
  if (servers > 1 && random.chance(0.15)) kinds.push('minority-down')
  const faults = [...new Set(kinds)].flatMap((kind) =>
    times(kind === 'minority-down' ? 1 : 1 + random.below(2), () => drawFault(kind)),
  )
  if (seed % DISTRIBUTES_EVERY === 0) actions.push(...times(2, () => drawAction('distribute')))
  actions.sort((a, b) => a.at - b.at)
  return { seed, store, servers, delayMs, ttlMs, clients, actions, faults }
}

export const allActions = ({ actions }: Plan): Action[] => actions.flatMap((each) => [each, ...(each.adopters ?? [])])
