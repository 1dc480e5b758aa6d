/** Prints each round, and what a run has covered. */
import { workerName } from '../../torture/history.js'
import type { Client } from './clients.js'
import type { Plan } from './plan.js'
import type { Outcome } from './round.js'

const MAX_MESSAGES = 6

const pairs = (values: object): string[] => Object.entries(values).map(([name, value]) => `${name}=${value}`)

function featuresOfClient(client: Client): Record<string, readonly string[]> {
  return {
    version: [client.release?.name ?? 'under-test'],
    latency: [`${client.latencyMs}ms`],
    pace: [client.isEager ? 'eager' : 'pausing', `holdMs=${client.holdMs}`],
    'shared pool': client.poolSize ? [`${client.poolSize}`] : [],
    'quorum options': pairs(client.quorum),
    'lease options': pairs({ ttlMs: client.ttlMs, ...client.leases }),
    'call options': pairs(client.calls),
  }
}

const lines = (features: Record<string, readonly string[]>): string[] =>
  Object.entries(features).flatMap(([name, list]) => (list.length > 0 ? `${name}: ${list.join(' ')}` : []))

/** Lists what a round drew, by category. */
function featuresOf(plan: Plan): Record<string, readonly string[]> {
  return {
    deployment: [plan.replication ? `${plan.kind}/${plan.replication}` : plan.kind],
    'URL parameters': pairs(plan.parameters),
    'TTLs and distances': [plan.spread],
    'wall clocks': [plan.clockSkewsMs ? `skewed=${plan.clockSkewsMs.join()}ms` : 'correct'],
    labels: [plan.labels],
    heartbeat: [plan.hasThread ? 'thread' : 'event-loop'],
    workloads: [...plan.workloads, ...(plan.fencedReads ? ['fenced-reads'] : [])],
    'calls on free keys': [`${plan.callsPerSecond}/s`],
    storm: plan.pulses,
    fault: plan.fault ? [plan.fault] : [],
  }
}

export function describeRound(plan: Plan, outcome: Outcome, command: string): string {
  const { verdict, violations, doubts, history } = outcome
  const seconds = ((history.endedAt - history.startedAt) / 1_000).toFixed(0)
  const faults = [...plan.pulses, ...(plan.fault ? [plan.fault] : [])].join(', ') || 'undisturbed'
  const head = `round ${plan.round}, ${plan.kind}: ${verdict} (${seconds} s, ${history.holds.length} leases; ${faults})`
  if (verdict === 'pass') return head
  const messages = [...violations, ...doubts.map((message) => `(the machine stalled) ${message}`)]
  const shapes = messages.map((message) => message.replace(/\d+/g, ''))
  const shown = messages.filter((_, index) => shapes.indexOf(shapes[index] as string) === index).slice(0, MAX_MESSAGES)
  const more = messages.length > shown.length ? [`and ${messages.length - shown.length} more`] : []
  const configuration = [
    ...lines(featuresOf(plan)),
    ...plan.clients.map((client, index) => `${workerName(index)}: ${lines(featuresOfClient(client)).join('; ')}`),
    `max-ttl: ${plan.maxTtlMs}ms; workers that call: ${plan.callers}; workers in the storm: ${plan.targets}`,
    ...history.cycles.map(
      ({ fault, from }) => `${fault} began at ${((from - history.startedAt) / 1_000).toFixed(2)} s`,
    ),
  ]
  return [head, ...shown, ...more, ...configuration, `repeat: ${command}`].join('\n  ')
}

export class Coverage {
  readonly verdicts = { pass: 0, fail: 0, inconclusive: 0 }
  readonly #counts = new Map<string, Map<string, number>>()
  #leases = 0
  #calls = 0
  #waived = 0

  add(plan: Plan, { verdict, history, waived }: Outcome): void {
    this.verdicts[verdict]++
    this.#leases += history.holds.length
    this.#calls += history.service?.calls.length ?? 0
    this.#waived += waived
    // A round that ended early has not tested what it drew.
    if (history.incomplete) return
    const drawn = [featuresOf(plan), ...plan.clients.map(featuresOfClient)]
    for (const [category, features] of drawn.flatMap((each) => Object.entries(each))) {
      const counts = this.#counts.get(category) ?? new Map<string, number>()
      for (const name of features.map((each) => each.replace(/=.*/, ''))) counts.set(name, (counts.get(name) ?? 0) + 1)
      this.#counts.set(category, counts)
    }
  }

  toString(): string {
    const { pass, fail, inconclusive } = this.verdicts
    const byName = new Intl.Collator('en', { numeric: true }).compare
    const list = (counts: Map<string, number>) =>
      [...counts.keys()].sort(byName).map((name) => `${name} (${counts.get(name)})`)
    return [
      `Rounds: ${pass} passed, ${fail} failed, ` +
        `${inconclusive} safe but inconclusive for progress because the machine stalled in every repetition`,
      `${this.#leases} leases, ${this.#calls} calls on free keys, ${this.#waived} anomalies outside the assumptions`,
      ...[...this.#counts].map(([category, counts]) => `${category}: ${list(counts).join(', ') || 'none'}`),
    ].join('\n')
  }
}
