/** Mutants of the patterns, jobs and reentrancy in `src/core`. */
import type { Workload } from '../../../lab/simulation/index.js'

const mutant = (workload: Workload, name: string, file: string, from: string, to: string) => ({
  name,
  check: 'exclusion' as const,
  setting: { workload, memory: 'kept' },
  edits: [{ file: `${file}.js`, from, to }],
})

export const PATTERN_MUTANTS = [
  mutant(
    'election',
    'a leader releases before its callback returns',
    'patterns/election/term',
    'this.#end = end;',
    'this.#end = end; this.#drained.resolve();',
  ),
  mutant(
    'once',
    'a slot is recorded only after its work',
    'jobs/run/slot-plan',
    'acceptsFailure: options',
    'retry: true, acceptsFailure: options',
  ),
  mutant(
    'semaphore',
    'a semaphore has one permit too many',
    'patterns/semaphore/permits',
    'this.limit = limit;',
    'this.limit = limit + 1;',
  ),
  {
    name: 'a nested call acquires a new lease after its work has lost the key',
    check: 'resource' as const,
    message: /later lost/,
    setting: { reentrant: true, memory: 'kept' },
    edits: [{ file: 'core/reentrancy.js', from: 'throw lease.lost ?? lease.failure;', to: 'return undefined;' }],
  },
]
