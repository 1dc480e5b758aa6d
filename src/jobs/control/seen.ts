/** Names what an operator's page shows, so that a request that is late or repeated cannot end anything newer. */
import type { JobRun } from '../history/status.js'
import { digest } from '../slot-record.js'
import type { JobPause } from './status.js'

/** A run has the name of its trigger, and the attempts at a planned time share one. */
export type Endable = JobPause | Pick<JobRun, 'slot' | 'trigger' | 'startedAt'> | { readonly id: string }

export function nameOf(item: Endable): string {
  if ('id' in item) return digest(item.id)
  if ('since' in item) return digest(JSON.stringify([item.since, item.by, item.reason, item.until]))
  const { trigger, slot, startedAt } = item
  return digest(trigger?.id ?? JSON.stringify(slot instanceof Date ? slot : [slot, startedAt]))
}

/** `seen` is a string of names. A request without it applies to everything. */
export const wasSeen = (seen: string | undefined, item: Endable): boolean => seen?.includes(nameOf(item)) ?? true
