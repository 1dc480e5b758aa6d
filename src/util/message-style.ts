/**
 * Formats the parts of a message that the library and the CLI write differently: durations and option names. Each part
 * is formatted when the message is built. A finished message is never rewritten, because it can contain keys, labels,
 * paths and server text.
 */

export interface MessageStyle {
  readonly audience: 'library' | 'cli'
  formatMs(ms: number): string
  optionMs(ms: number): string
  optionName(name: string): string
}

let style: MessageStyle = {
  audience: 'library',
  formatMs: (ms) => `${Math.round(ms)} ms`,
  optionMs: String,
  optionName: (name) => name,
}

/** Internal. The CLI calls this once at startup, so do not build messages in module-level constants. */
export function setMessageStyle(next: MessageStyle): void {
  style = next
}

/** Formats an approximate duration: `1666 ms`, or `1.6s` in the CLI. */
export const formatMs = (ms: number): string => style.formatMs(ms)

/** Formats the exact value of a duration option: `90000`, or `1m30s` in the CLI. */
export const optionMs = (ms: number): string => style.optionMs(ms)

/** Formats the name of an option: `ttlMs`, or `--ttl` in the CLI. */
export const optionName = (name: string): string => style.optionName(name)

/** Selects the text for the current audience, such as `allowEviction` or `allow-eviction=yes`. */
export const forAudience = (text: Record<MessageStyle['audience'], string>): string => text[style.audience]

/** Names a store option in advice. A store does not know whether its options came from a URL, so it names both. */
export const storeOption = (option: string, parameter: string): string =>
  forAudience({ library: `${option} (${parameter} in a URL)`, cli: parameter })
