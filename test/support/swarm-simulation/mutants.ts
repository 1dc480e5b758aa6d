/** Defects that the checks must find: each option ignored by each pattern, and a broken store or method per promise. */
import { withoutStacks } from '../../../lab/simulation/without-stacks.js'
import { OPTION_NAMES } from '../core/option-names.js'
import { EXCLUDED, type OptionList, PATTERNS } from './choices.js'
import type { Defect } from './client.js'
import { allActions, drawPlan, type Options, type Plan } from './plan.js'
import type { PROMISES } from './records.js'
import { playAndCheck } from './swarm.js'

export interface Mutant {
  readonly name: string
  /** The check that must fail. */
  readonly promise: string
  readonly defect: Defect
  /** Selects the plans that can show the defect. */
  applies(plan: Plan): boolean
}

/** For options that are required, or whose default promises more than any drawn value. */
const WRONG_VALUES: Record<string, (value) => unknown> = {
  slot: () => 'sunday',
  everyMs: (ms) => 7 * ms,
  retainMs: () => 1,
  cron: () => '* * * * * *',
  limit: (limit) => limit + 1,
  pollMs: () => 5_000,
}

const hasTwoJobs = ({ actions }: Plan) => actions.filter(({ pattern }) => pattern === 'once').length > 2

/** What else a plan needs to show that an option is ignored. This only saves time. */
const NEEDS: Record<string, (plan: Plan) => boolean> = {
  retry: (plan) => hasTwoJobs(plan) && plan.actions.some(({ options, work }) => options.retry && work.throws),
  retainMs: hasTwoJobs,
  lockDelayMs: ({ actions }) => actions.some(({ options, work }) => options.maxHoldMs < work.ms),
  reentrant: ({ actions }) => actions.some(({ work }) => work.step === 'nest'),
  onAlert: ({ actions }) => actions.some(({ options, work }) => options.onAlert && work.throws),
  waitForStore: ({ faults }) => faults.some(({ kind }) => kind === 'late-start'),
  callTimeoutMs: ({ faults }) => faults.some(({ kind }) => kind === 'isolated'),
}

const LOCK_OPTIONS = { permit: 'semaphore', permits: 'semaphore', read: 'readWrite' }

function optionsOf(plan: Plan, where: string): Options[] {
  if (where === 'createLeases') return plan.clients.map(({ options }) => options)
  if (where === 'close') return plan.clients.map(({ close }) => close?.options ?? {})
  return allActions(plan).flatMap(({ pattern, options, lock }) => (pattern === where ? { ...options, ...lock } : []))
}

function ignoring(where: string, option: string): Mutant {
  const options = (place: string, given: Options) => {
    if (place !== where || !(option in given)) return given
    const { [option]: value, ...rest } = given
    if (where === 'close' && option === 'drainMs') return {}
    return option in WRONG_VALUES ? { ...rest, [option]: WRONG_VALUES[option](value) } : rest
  }
  const needsFault = option === 'waitForStore' || option === 'callTimeoutMs'
  return {
    name: `${where} ignores ${option}`,
    promise: option,
    defect: { options },
    applies: (plan) =>
      plan.faults.length > 0 === needsFault &&
      optionsOf(plan, where).some((each) => option in each) &&
      (NEEDS[option]?.(plan) ?? true),
  }
}

const PLACES: [string, OptionList[]][] = [
  ['createLeases', ['createLeases']],
  ['close', ['close']],
  ...Object.entries(PATTERNS).map(([pattern, methods]): [string, OptionList[]] => [
    pattern,
    [...Object.values(methods), ...(pattern in LOCK_OPTIONS ? [LOCK_OPTIONS[pattern]] : [])],
  ]),
]

const OPTION_MUTANTS = PLACES.flatMap(([where, lists]) => {
  const names = new Set(lists.flatMap((list) => OPTION_NAMES[list]))
  return [...names].filter((name) => !(name in EXCLUDED)).map((name) => ignoring(where, name))
})

/** `change` returns the methods that replace those of the store. */
const brokenStore = (name: string, pattern: string, change: (store) => object) => ({
  name: `the store ${name}`,
  defect: { store: (store) => ({ ...store, ...change(store) }) },
  applies: (plan: Plan) => plan.faults.length === 0 && optionsOf(plan, pattern).length > 0,
})

const brokenLeases = (name: string, leases: Defect['leases']) => ({
  name,
  defect: { leases },
  applies: (plan: Plan) => plan.actions.some(({ method }) => method === 'run'),
})

const HELD = { kind: 'held', queued: false }

const PROMISE_MUTANTS: Record<keyof typeof PROMISES, Omit<Mutant, 'promise'>> = {
  exclusion: brokenStore("gives a writer slots that are not the readers'", 'write', (store) => ({
    acquire: (claim, call) =>
      claim.label === 'holdfast-writer'
        ? store.acquire({ ...claim, key: { ...claim.key, namespace: 'elsewhere' } }, call)
        : store.acquire(claim, call),
  })),
  'fence order': brokenStore('repeats a token', 'lease', (store) => ({
    acquire: async (claim, call) => ({ ...(await store.acquire(claim, call)), fence: 2n ** 61n }),
  })),
  progress: brokenStore('never grants a key', 'lease', () => ({ acquire: async () => HELD })),
  'no false loss': brokenStore('refuses renewals', 'lease', () => ({
    renew: async () => ({ kind: 'lost', reason: 'missing' }),
  })),
  'loss is reported': brokenLeases('run() hides a loss', (leases) => {
    const run = leases.run.bind(leases)
    leases.run = (...args) => run(...args).catch((error) => error.code === 'ERR_LEASE_LOST' || Promise.reject(error))
  }),
  errors: brokenLeases('run() throws a TypeError', (leases) => {
    leases.run = () => Promise.reject(new TypeError('undefined is not a function'))
  }),
  'close ends calls': brokenLeases('close() does nothing', (leases, client) => {
    // A reentrant instance that stays open would slow down the process.
    if (!client.plan.options.reentrant) leases.close = async () => {}
  }),
  'nothing is left': brokenStore('drops releases', 'lease', () => ({ release: async () => ({ kind: 'released' }) })),
  revocation: brokenStore('drops revocations', 'revoke', () => ({ revoke: async () => ({ kind: 'refusing' }) })),
  'once per slot': brokenStore('drops records', 'once', () => ({ writeRecord: async () => ({ kind: 'written' }) })),
  'one adoption': brokenStore('accepts every adoption', 'adopt', () => ({
    adopt: async ({ fence, ttlMs }) => ({ kind: 'renewed', fence, ttlMs }),
  })),
  'schedule runs': brokenStore('never grants the key of a job', 'schedule', (store) => ({
    acquire: async (claim, call) => (claim.key.name.includes('#') ? store.acquire(claim, call) : HELD),
  })),
  pause: brokenStore('hides pauses from replicas', 'pause', (store) => ({
    peekRecord: async (key, call) => (key.name.endsWith('#holdfast-control') ? [] : store.peekRecord(key, call)),
  })),
  trigger: brokenStore('drops the slots of triggers', 'trigger', (store) => ({
    writeRecord: (held, { value, ...record }, call) =>
      store.writeRecord(held, { ...record, value: value.replace(/"names":\[\[.*?\]\]/, '"names":[]') }, call),
  })),
  inspection: brokenStore('shows a wrong label', 'leaders', (store) => ({
    inspect: (key, call) => store.inspect(key, call).then((holding) => holding && { ...holding, label: 'nobody' }),
  })),
}

export const MUTANTS: readonly Mutant[] = [
  ...Object.entries(PROMISE_MUTANTS).map(([promise, mutant]) => ({ ...mutant, promise })),
  ...OPTION_MUTANTS,
]

const plans: Plan[] = []

/** Returns how many plans it took to find each mutant, or `null` for one that survived `limit` of them. */
export const findMutants = (names: readonly string[], limit: number): Promise<Record<string, number | null>> =>
  withoutStacks(async () => {
    const found = {}
    for (const { name, promise, defect, applies } of MUTANTS.filter((each) => names.includes(each.name))) {
      found[name] = null
      for (let seed = 1, played = 0; played < limit && found[name] === null; seed++) {
        plans[seed] ??= drawPlan(seed)
        // One server is the fastest, and these defects do not depend on the store.
        const plan: Plan = { ...plans[seed], store: 'server', servers: 1 }
        if ((plan.faults.length > 0 && plans[seed].store !== 'server') || !applies(plan)) continue
        const { tally } = await playAndCheck(plan, defect)
        played++
        if (tally.violations.some((each) => each.promise === promise)) found[name] = played
      }
    }
    return found
  })
