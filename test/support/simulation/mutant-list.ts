/** The guards that are taken away one at a time, and the check that must notice; see `test/simulation/mutants.test.ts`. */
import type { CheckName, Incident, Schedule, Setting } from '../../../src/simulation/index.js'
import { TTL_MS } from '../../../src/simulation/setting.js'
import { type Edit, mutate } from './mutants.js'

export interface Mutant {
  readonly name: string
  readonly check: CheckName
  readonly edits: readonly Edit[]
  readonly setting?: Partial<Setting>
  /** Where only a rare meeting of faults shows it, the schedules are bent towards that. */
  readonly bias?: Bias
}

type Bias = (schedule: Schedule) => Schedule

/** More of these in each schedule. */
const more =
  (...incidents: readonly Incident[]): Bias =>
  (schedule) => ({ ...schedule, incidents: [...schedule.incidents, ...incidents] })

/** Claims propose fences above all clocks, which hides most of what a missing write-back does: this takes it away. */
const NO_PROPOSALS: Edit = {
  file: 'stores/quorum/members.js',
  from: 'if (this.#aheadMs === null)',
  to: 'if (true)',
}

const edit = (file: string, from: string, to: string): Edit => ({ file, from, to })

export const MUTANTS: readonly Mutant[] = [
  {
    name: 'a server that restarted without its memory grants at once',
    check: 'exclusion',
    edits: [edit('simulation/world.js', "schedule.breaks === 'restart' ? 0", 'true ? 0')],
  },
  {
    name: 'a lease is counted from the answer',
    check: 'exclusion',
    edits: [
      edit('waiting.js', 'grant: { sentAt, answeredAt', 'grant: { sentAt: answeredAt, answeredAt'),
      edit('keeper.js', 'granted(this.#beat, sentAt, outcome', 'granted(this.#beat, this.#clock.now(), outcome'),
    ],
  },
  {
    name: 'the largest fence is not written back',
    check: 'fences',
    edits: [edit('stores/quorum/bid.js', 'if (missing <= 0)', 'if (true)'), NO_PROPOSALS],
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
    name: 'a release deletes whatever is there',
    check: 'exclusion',
    edits: [edit('stores/memory.js', 'if (row?.owner !== ref.owner)', 'if (!row)')],
  },
  {
    name: 'a renewal after the deadline makes the lease anew',
    check: 'exclusion',
    edits: [
      edit('keeper.js', 'if (now >= beat.deadline)', 'if (now >= beat.deadline + 400)'),
      edit(
        'keeper.js',
        'const { deadline, renewAt } = this.#beat',
        'const { renewAt } = this.#beat, deadline = this.#beat.deadline + 400',
      ),
      edit(
        'stores/memory.js',
        "return { kind: 'lost', reason: 'missing' };",
        "return this.acquire({ ...held, minHoldMs: 0 }).kind && { kind: 'renewed', fence: held.fence, ttlMs: held.ttlMs };",
      ),
    ],
    // The renewals of one who stays do not arrive for longer than the lease lasts; meanwhile others come and go.
    bias: (schedule) => {
      const cuts = [0, 1, 2, 3].flatMap((onHold) =>
        [0, 1, 2].map((server): Incident => {
          const what = { kind: 'cut', client: 0, server, way: 'there', forMs: TTL_MS * 1.2 } as const
          return { onHold, at: 100 - TTL_MS, what }
        }),
      )
      const clients = schedule.clients.map((habits, client) => ({ ...habits, holdMs: client === 0 ? 4 * TTL_MS : 50 }))
      return more(...cuts)({ ...schedule, clients })
    },
  },
  {
    name: 'nothing is taken off for clocks that run at different rates',
    check: 'exclusion',
    edits: [edit('validity.js', '(1 - validity.driftRatio) - validity.marginMs', '1')],
  },
  {
    name: 'held is a flag that a timer clears, and nobody looks at the clock',
    check: 'exclusion',
    edits: [
      edit('active-lease.js', 'Math.max(this.#keeper.deadline - this.#now(), 0)', '1'),
      edit('keeper.js', 'if (!this.#stopped && next(', 'if (false && next('),
    ],
  },
  {
    name: 'an owner token is used again after it was released',
    check: 'exclusion',
    edits: [
      edit(
        'waiting.js',
        'new Owner(this.#key, this.#wish.environment.random.id())',
        'new Owner(this.#key, this.#owner?.owner ?? this.#wish.environment.random.id())',
      ),
    ],
  },
  {
    name: 'an owner token is used again after a quorum that was not ready has released it',
    check: 'exclusion',
    edits: [edit('waiting.js', 'else if (this.#owner.suspect || !this.#queued)', 'else if (this.#owner.suspect)')],
    bias: more(
      { at: 600, what: { kind: 'crash', server: 0, forMs: 10 } },
      { at: 1_200, what: { kind: 'crash', server: 1, forMs: 10 } },
      { at: 1_800, what: { kind: 'crash', server: 2, forMs: 10 } },
    ),
  },
  {
    name: 'counters begin at nothing after a restart',
    check: 'fences',
    edits: [edit('stores/memory.js', 'BigInt(Math.max(0, Math.floor(clock.wall() * 1000)))', '0n'), NO_PROPOSALS],
  },
  {
    name: 'a member from which the lease was taken away is asked for it again',
    check: 'revoked',
    edits: [edit('stores/quorum/renewal.js', 'now < (tenure.barred?.get(member) ?? now)', 'false')],
  },
  {
    name: 'an attempt that a later one of the same owner has overtaken goes on asking',
    check: 'revoked',
    edits: [edit('stores/quorum/claims.js', 'this.#tenure.isWon && !this.#wasWon', 'false')],
    // Many questions are lost, whoever waits is held up and asks again, and an operator frees the key over and over.
    bias: (schedule) => ({
      ...schedule,
      weather: { ...schedule.weather, loss: 0.3 },
      incidents: [
        ...[0, 1, 2].flatMap((client) =>
          [700, 1_700, 2_700].map(
            (at): Incident => ({ at: at + client * 130, what: { kind: 'pause', client, forMs: 800 } }),
          ),
        ),
        ...Array.from(
          { length: 20 },
          (_, i): Incident => ({ at: 300 + i * 150, what: { kind: 'revoke', force: true } }),
        ),
      ],
    }),
  },
  {
    name: 'the same owner with another fence is taken for the same grant',
    check: 'revoked',
    edits: [
      edit('stores/memory.js', ' || row.fence !== held.fence', ''),
      edit('stores/quorum/renewal.js', ' || said.fence !== own', ''),
    ],
    // A claim that arrives twice makes the lease anew where it was taken away in between.
    bias: (schedule) => ({
      ...schedule,
      weather: { ...schedule.weather, duplicates: 0.6 },
      incidents: [0, 1, 2, 3].map((onHold) => ({ onHold, at: 10 - TTL_MS, what: { kind: 'revoke', force: true } })),
    }),
  },
  {
    name: 'the resource looks at no fence',
    check: 'resource',
    edits: [
      edit('simulation/resource.js', 'const isStale = fence < this.#fence', 'const isStale = false'),
      edit('simulation/resource.js', 'if (fence < this.#fence)', 'if (false)'),
    ],
  },
]

const asItIs: Bias = (schedule) => schedule

export interface Hunted {
  readonly after: number
  /** What the check said; `null`: nothing in all these schedules. */
  readonly message: string | null
  /** Other checks that noticed something before. */
  readonly others: readonly CheckName[]
}

/** Plays up to `limit` schedules until the check that is meant for the mutant notices it. */
export async function hunt(name: string, limit: number): Promise<Hunted> {
  const mutant = MUTANTS.find((each) => each.name === name)
  if (!mutant) throw new Error(`there is no mutant ${name}`)
  const { check, edits, setting, bias = asItIs } = mutant
  const { simulation, end } = await mutate(edits)
  const others = new Set<CheckName>()
  Error.stackTraceLimit = 0
  try {
    for (let seed = 1; seed <= limit; seed++) {
      const schedule = bias(simulation.scheduleOf(seed, { members: 3, memory: 'lost', ...setting }))
      const violations = simulation.unexpected(await simulation.play(schedule))
      const found = violations.find((violation) => violation.check === check)
      if (found) return { after: seed, message: found.message, others: [...others] }
      for (const violation of violations) others.add(violation.check)
    }
    return { after: limit, message: null, others: [...others] }
  } finally {
    end()
  }
}
