import { displayText } from '../../util/display-text.js'

export type KeyLabel = ((key: string) => string) | undefined

/** Returns the `key` label. A failing `keyLabel` function must not lose the sample or break the scrape. */
export function keyLabels(key: string, keyLabel: KeyLabel): Record<string, string> {
  if (!keyLabel) return {}
  try {
    return { key: String(keyLabel(key)) }
  } catch (error) {
    process.emitWarning(`keyLabel threw, so a lease is counted under an empty key: ${displayText(String(error))}`)
    return { key: '' }
  }
}
