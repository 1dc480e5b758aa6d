/**
 * Passes on the settings outside the URL that decide where a store connects, as whom, and whom it trusts. Each thread
 * has its own copy of them, and a thread of holdfast must connect with the application's, or not at all.
 */
import type { InheritedSetting } from '../adapter.js'
import { adapterFor, type StoreDescription } from '../store-url.js'
import { isEnvironmentReplaced, VARIABLES } from './variables.js'

/** The application's values, by the ID of their setting. */
export type Inherited = ReadonlyMap<string, unknown>

const settingsOf = (members: readonly StoreDescription[]): InheritedSetting[] =>
  members.flatMap((member) => adapterFor(member).inheritedSettings?.(member) ?? [])

/** The application's side. It follows the settings of all the stores that one thread may open. */
export class SettingsReader {
  readonly #settings = new Map<string, { readonly setting: InheritedSetting; parts: readonly unknown[] }>()

  constructor() {
    if (isEnvironmentReplaced()) this.#settings.set(VARIABLES.id, { setting: VARIABLES, parts: [] })
  }

  add(members: readonly StoreDescription[]): void {
    for (const setting of settingsOf(members)) this.#settings.getOrInsert(setting.id, { setting, parts: [] })
  }

  /** Returns the values that have changed since the last call, if any have. */
  changes(): Inherited | undefined {
    let changes: Map<string, unknown> | undefined
    for (const entry of this.#settings.values()) {
      const parts = entry.setting.parts()
      if (isSameList(parts, entry.parts)) continue
      entry.parts = parts
      changes ??= new Map()
      changes.set(entry.setting.id, parts.length > 0 ? entry.setting.copy() : undefined)
    }
    return changes
  }
}

function isSameList(first: readonly unknown[], second: readonly unknown[]): boolean {
  return first.length === second.length && first.every((part, index) => isSame(part, second[index]))
}

/** Bun returns a new list of certificates each time. */
const isSame = (first: unknown, second: unknown): boolean =>
  Object.is(first, second) || (Array.isArray(first) && Array.isArray(second) && isSameList(first, second))

const adopted = new Map<string, unknown>()

/** The thread's side. Call it before the stores open, and whenever the values may have changed. */
export function adoptSettings(members: readonly StoreDescription[], values: Inherited): void {
  for (const setting of [VARIABLES, ...settingsOf(members)]) {
    const value = values.get(setting.id)
    if (value === undefined || value === adopted.get(setting.id)) continue
    setting.adopt(value)
    adopted.set(setting.id, value)
  }
}
