/** Finds out whether a store that can be read keeps jobs from running, or makes their status wrong. It only reads. */
import type { DataLoss, Finding, ProbeOptions } from '../store.js'
import { errorMessage } from '../util/error-message.js'
import { formatDuration } from '../util/format-duration.js'
import type { Jobs } from './jobs.js'

export interface StoreProblem extends Pick<Finding, 'topic' | 'hidesLeases' | 'hiddenKeys' | 'message'> {
  /** It was seen earlier, and only another write would show whether it lasts. */
  readonly isPast?: true
}

export interface StoreCheck {
  readonly problems: StoreProblem[]
  readonly dataLoss?: DataLoss | undefined
}

/** Whether a run of the job that seems to have died may hold a lease that this process cannot see. */
export const hidesLease = (problems: readonly StoreProblem[], key: string): boolean =>
  problems.some(({ hidesLeases, hiddenKeys }) => hidesLeases && (hiddenKeys?.includes(key) ?? true))

/**
 * Never rejects. Warnings would not do instead: each is reported once, and nothing reports its end. A session lock does
 * not reveal its namespace, so without `keys` the result includes clients that may belong to another application.
 */
export async function checkStore(
  { sideRecords, host }: Jobs,
  keys?: readonly string[],
  minWaitMs = 0,
): Promise<StoreCheck> {
  const { store } = sideRecords.registry.dispatcher
  const options = { namespace: host.settings.namespace, incidentsOnly: true, keys } satisfies Partial<ProbeOptions>
  const probe = async (call: ProbeOptions) => store.probe(Object.assign(call, options))
  // A probe can need rights that reading does not, so only its silence is a problem.
  const found = await sideRecords
    .call('check the store', (call) => probe(call).catch(() => undefined), Math.max(sideRecords.patienceMs, minWaitMs))
    .then(
      (result): StoreCheck => ({
        problems: result?.findings.filter(({ isIncident }) => isIncident) ?? [],
        dataLoss: result?.dataLoss,
      }),
      (error): StoreCheck => ({ problems: [{ message: errorMessage(error) }] }),
    )
  const failure = sideRecords.writeFailure
  if (!failure) return found
  const ago = formatDuration(Math.ceil(failure.agoMs / 1_000) * 1_000)
  // The error for a missing table has the same remedy as the finding.
  const cause = errorMessage(failure.error)
  const message = `this process could not write to the store when it last tried, ${ago} ago: ${cause}`
  return {
    ...found,
    problems: [...found.problems.filter(({ topic }) => topic !== 'records'), { message, isPast: true }],
  }
}

export const findStoreProblems = async (jobs: Jobs, keys?: readonly string[], minWaitMs = 0): Promise<StoreProblem[]> =>
  (await checkStore(jobs, keys, minWaitMs)).problems
