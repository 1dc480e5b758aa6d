/** The mutants for `test/simulation/mutants.test.ts`, each with the check that must detect it. */
import type { CheckName, Incident, Schedule, Setting } from '../../../lab/simulation/index.js'
import { TTL_MS } from '../../../lab/simulation/setting.js'
import { type Edit, mutate } from './mutants.js'
import { PATTERN_MUTANTS } from './pattern-mutants.js'

export interface Mutant {
  readonly name: string
  readonly check: CheckName
  /** Selects one rule of a check that has several. */
  readonly message?: RegExp
  readonly edits: readonly Edit[]
  readonly setting?: Partial<Setting>
  /** Adjusts the schedules if the mutant is exposed only by a rare combination of faults. */
  readonly bias?: Bias
}

type Bias = (schedule: Schedule) => Schedule

/** Adds these faults to every schedule. */
const addFaults =
  (...incidents: readonly Incident[]): Bias =>
  (schedule) => ({ ...schedule, incidents: [...schedule.incidents, ...incidents] })

/** Disables clock-based token proposals, which would hide most effects of a missing write-back. */
const NO_PROPOSALS: Edit = {
  file: 'stores/quorum/members.js',
  from: 'if (this.#aheadMs === null)',
  to: 'if (true)',
}

const edit = (file: string, from: string, to: string): Edit => ({ file, from, to })

const IMPATIENT = edit('stores/quorum/votes.js', 'pending === 0 || replies >= majority', "votes.count('failed') > 0")

/**
 * Valid conditions under which an attempt often outlasts both its retry and a revocation: a member timeout above the
 * call timeout, an operator with a fast network, and a holder that receives no hints.
 */
const LATE_ATTEMPTS: readonly Edit[] = [
  edit('stores/quorum/context.js', 'ttlMs / TIMEOUTS_PER_TTL', '400'),
  edit('../lab/simulation/world.js', 'delayMs: [1, 400]', 'delayMs: [1, 5]'),
  edit('core/renewer.js', 'onHint() {', 'onHint() { return;'),
]

export const MUTANTS: readonly Mutant[] = [
  ...PATTERN_MUTANTS,
  {
    name: 'a server that lost its data skips the restart grace period',
    check: 'exclusion',
    edits: [edit('../lab/simulation/world.js', "schedule.breaks === 'restart' ? 0", 'true ? 0')],
  },
  {
    name: 'validity is counted from the reply instead of the request',
    check: 'exclusion',
    edits: [
      edit('core/verdict.js', 'return { sentAt, receivedAt', 'return { sentAt: receivedAt, receivedAt'),
      edit('core/renewer.js', 'stateAfterGrant(this, call.sentAt,', 'stateAfterGrant(this, now,'),
    ],
  },
  {
    name: 'the highest fencing token is not written back',
    check: 'fences',
    edits: [edit('stores/quorum/acquire.js', 'if (missing <= 0)', 'if (true)'), NO_PROPOSALS],
  },
  {
    name: 'a write-back is capped',
    check: 'fences',
    edits: [
      edit(
        'stores/memory.js',
        'max(this.#counter, held.fenceFloor)',
        'max(this.#counter, held.fenceFloor < this.#counter + 1000n ? held.fenceFloor : 0n)',
      ),
      NO_PROPOSALS,
    ],
  },
  {
    name: 'a release does not check the owner token',
    check: 'exclusion',
    edits: [edit('stores/memory.js', 'if (row?.owner !== ref.owner)', 'if (!row)')],
  },
  {
    name: 'a renewal after the deadline recreates the lease',
    check: 'exclusion',
    edits: [
      edit('core/renewer.js', 'if (now >= state.deadline)', 'if (now >= state.deadline + 400)'),
      edit(
        'core/renewer.js',
        'const { deadline, renewAt } = this',
        'const { renewAt } = this, deadline = this.deadline + 400',
      ),
      edit(
        'stores/memory.js',
        "return { kind: 'lost', reason: 'missing' };",
        'return this.acquire({ ...held, minHoldMs: 0 }).kind && ' +
          "{ kind: 'renewed', fence: held.fence, ttlMs: held.ttlMs };",
      ),
    ],
    // Drop a long-running holder's renewals for more than one TTL while the other clients take short leases.
    bias: (schedule) => {
      const cuts = [0, 1, 2, 3].flatMap((onHold) =>
        [0, 1, 2].map((server): Incident => {
          const what = { kind: 'cut', client: 0, server, way: 'there', forMs: TTL_MS * 1.2 } as const
          return { onHold, at: 100 - TTL_MS, what }
        }),
      )
      const clients = schedule.clients.map((profile, client) => ({
        ...profile,
        holdMs: client === 0 ? 4 * TTL_MS : 50,
      }))
      return addFaults(...cuts)({ ...schedule, clients })
    },
  },
  {
    name: 'the deadline has no allowance for clock drift',
    check: 'exclusion',
    edits: [edit('core/deadline.js', '(1 - validity.driftRatio) - validity.marginMs', '1')],
  },
  {
    name: 'lease.held relies on a timer instead of reading the clock',
    check: 'exclusion',
    edits: [
      edit('core/active-lease.js', 'Math.max(this.#renewer.deadline - this.#now(), 0)', '1'),
      edit('core/renewer.js', 'if (!this.#stopped && nextAction(', 'if (false && nextAction('),
    ],
  },
  {
    name: 'an owner token is reused after a release',
    check: 'exclusion',
    edits: [
      edit(
        'core/acquisition.js',
        'new Owner(this.key, this.options.environment.random.id())',
        'new Owner(this.key, this.#owner?.owner ?? this.options.environment.random.id())',
      ),
    ],
  },
  {
    name: 'an owner token is reused after a not-ready quorum released it',
    check: 'exclusion',
    edits: [
      edit('core/verdict.js', 'hadQueueEntry && !owner.needsRelease', '!owner.needsRelease'),
      edit('stores/quorum/context.js', 'state.markSpent(defeat.spent)', 'state.markSpent(0)'),
    ],
    bias: addFaults(
      { at: 600, what: { kind: 'crash', server: 0, forMs: 10 } },
      { at: 1_200, what: { kind: 'crash', server: 1, forMs: 10 } },
      { at: 1_800, what: { kind: 'crash', server: 2, forMs: 10 } },
    ),
  },
  {
    name: 'fencing counters restart from zero',
    check: 'fences',
    edits: [edit('stores/memory.js', 'BigInt(Math.max(0, Math.floor(clock.wall() * 1000)))', '0n'), NO_PROPOSALS],
  },
  {
    name: 'a lease is immediately reacquired at a member that revoked it',
    check: 'revoked',
    edits: [edit('stores/quorum/lease-state.js', 'now < (this.#repairAfter?.get(member) ?? now)', 'false')],
  },
  {
    name: 'an attempt keeps sending requests after a later attempt has won',
    check: 'revoked',
    edits: [
      edit('stores/quorum/vote-requests.js', 'this.#state.isAcquired && !this.#wasAcquired', 'false'),
      ...LATE_ATTEMPTS,
    ],
    // Message loss makes waiters retry, and each lease is revoked as soon as it is granted.
    bias: (schedule) => ({
      ...schedule,
      weather: { ...schedule.weather, loss: 0.15 },
      clients: schedule.clients.map((profile) => ({ ...profile, holdMs: TTL_MS, tries: false })),
      incidents: Array.from({ length: 12 }, (_, onHold) => ({
        onHold,
        at: -TTL_MS,
        what: { kind: 'revoke', force: true },
      })),
    }),
  },
  {
    name: 'a renewal accepts a grant with the same owner but a different fencing token',
    check: 'revoked',
    edits: [
      edit('stores/memory.js', ' || row.fence !== held.fence', ''),
      edit('stores/quorum/renew.js', 'fence !== sentFences[member.index]', 'false'),
    ],
    // A duplicated request recreates the lease if it was revoked between the two deliveries.
    bias: (schedule) => ({
      ...schedule,
      weather: { ...schedule.weather, duplicates: 0.6 },
      incidents: [0, 1, 2, 3].map((onHold) => ({ onHold, at: 10 - TTL_MS, what: { kind: 'revoke', force: true } })),
    }),
  },
  {
    name: 'the resource ignores fencing tokens',
    check: 'resource',
    edits: [
      edit('../lab/simulation/resource.js', 'const isStale = fence < this.#fence', 'const isStale = false'),
      edit('../lab/simulation/resource.js', 'if (fence < this.#fence)', 'if (false)'),
    ],
  },
  {
    name: 'a new client waits until it has reached every member',
    check: 'liveness',
    message: /after a majority recovered/,
    edits: [
      edit(
        'stores/quorum/members.js',
        'this.#isInitialized = true',
        "if (this.all.some(({ server }) => !server)) throw new StoreUnsafeError('gone'); this.#isInitialized = true",
      ),
    ],
  },
  {
    name: 'every contender gives up after a split vote',
    check: 'liveness',
    message: /no caller was granted/,
    edits: [edit('stores/quorum/votes.js', 'if (granted > 0)', 'if (false)')],
  },
  {
    name: 'contenders have no order in a split vote',
    check: 'liveness',
    message: /no caller was granted/,
    edits: [edit('stores/quorum/split-vote.js', 'holding.fence < vote.fence', 'true')],
  },
  {
    name: 'an attempt gives up when one member fails',
    check: 'liveness',
    message: /a call failed/,
    edits: [edit('stores/quorum/votes.js', 'granted + held + pending >= majority', 'false'), IMPATIENT],
  },
  {
    name: 'a refusal by a minority is reported as held',
    check: 'errors',
    message: /reported as held/,
    edits: [edit('stores/quorum/votes.js', 'ready >= majority || votes.length === 1', 'true')],
  },
]

const unbiased: Bias = (schedule) => schedule

export interface Detection {
  readonly after: number
  /** The violation message, or `null` if the mutant survived. */
  readonly message: string | null
  /** Other checks that failed in earlier schedules. */
  readonly others: readonly CheckName[]
}

/** Runs up to `limit` schedules, until the mutant's check fails. */
export async function detectMutant(name: string, limit: number): Promise<Detection> {
  const mutant = MUTANTS.find((each) => each.name === name)
  if (!mutant) throw new Error(`unknown mutant "${name}"`)
  const { check, message = /./, edits, setting, bias = unbiased } = mutant
  const { simulation, end } = await mutate(edits)
  const others = new Set<CheckName>()
  Error.stackTraceLimit = 0
  try {
    for (let seed = 1; seed <= limit; seed++) {
      const schedule = bias(simulation.scheduleOf(seed, { members: 3, memory: 'lost', ...setting }))
      const violations = simulation.unexpected(await simulation.play(schedule))
      const found = violations.find((violation) => violation.check === check && message.test(violation.message))
      if (found) return { after: seed, message: found.message, others: [...others] }
      for (const violation of violations) others.add(violation.check)
    }
    return { after: limit, message: null, others: [...others] }
  } finally {
    end()
  }
}
