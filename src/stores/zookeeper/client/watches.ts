import type { EventKind, WatchPaths } from './messages.js'

export type WatchKind = 'data' | 'children'

/** Tracks one-time watch listeners by path. The server drops watches with the connection, so they must be resent. */
export class Watches {
  readonly #listeners = { data: new Map<string, Set<() => void>>(), children: new Map<string, Set<() => void>>() }

  /** Adds a listener. Call this before sending the request: the event can arrive in the same packet as the response. */
  add(kind: WatchKind, path: string, onChange: () => void): () => void {
    const all = this.#listeners[kind]
    const listener = () => onChange()
    const listeners = all.get(path) ?? new Set()
    all.set(path, listeners.add(listener))
    return () => {
      if (listeners.delete(listener) && listeners.size === 0 && all.get(path) === listeners) all.delete(path)
    }
  }

  notify(kind: EventKind, path: string): void {
    if (kind === 'data' || kind === 'deleted') this.#fire('data', path)
    if (kind === 'children' || kind === 'deleted') this.#fire('children', path)
  }

  get size(): number {
    return this.#listeners.data.size + this.#listeners.children.size
  }

  /** Yields the watched paths in groups of about `maxBytes` at most. */
  *paths(maxBytes: number): Iterable<WatchPaths> {
    let [data, children, bytes]: [string[], string[], number] = [[], [], 0]
    for (const kind of ['data', 'children'] as const) {
      for (const path of this.#listeners[kind].keys()) {
        if (bytes > 0 && bytes + path.length > maxBytes) {
          yield { data, children }
          ;[data, children, bytes] = [[], [], 0]
        }
        if (kind === 'data') data.push(path)
        else children.push(path)
        bytes += path.length + 4
      }
    }
    if (bytes > 0) yield { data, children }
  }

  clear(): void {
    this.#listeners.data.clear()
    this.#listeners.children.clear()
  }

  #fire(kind: WatchKind, path: string): void {
    const listeners = this.#listeners[kind].get(path)
    this.#listeners[kind].delete(path)
    for (const listener of listeners ?? []) listener()
  }
}
