/** Names what an operator's page shows, so that a request that is late or repeated cannot end anything newer. */
import { createHash } from 'node:crypto'

/** A pause, run or trigger. A run has the name of its trigger, and the attempts at a planned time share one. */
export type Endable =
  | Readonly<{ since: Date; by: string; reason?: string; until?: Date }>
  | Readonly<{ slot: unknown; trigger?: { readonly id: string }; startedAt?: Date }>
  | Readonly<{ id: string }>

export const shortHash = (text: string): string => createHash('sha256').update(text).digest('base64url').slice(0, 12)

export function nameOf(item: Endable): string {
  if ('id' in item) return shortHash(item.id)
  if ('since' in item) return shortHash(JSON.stringify([item.since, item.by, item.reason, item.until]))
  const { trigger, slot, startedAt } = item
  return shortHash(trigger?.id ?? JSON.stringify(slot instanceof Date ? slot : [slot, startedAt]))
}

/** `seen` is a string of names. A request without it applies to everything. */
export const wasSeen = (seen: string | undefined, item: Endable): boolean => seen?.includes(nameOf(item)) ?? true
