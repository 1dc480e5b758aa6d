/** Warns where the default lease file probably stands in for a store that several hosts should share. */
import { shellWord } from '../../display/shell.js'
import type { WarningListener } from '../../store.js'
import type { Target } from './target.js'

/** Each runner of a CI service has its own file. */
export const isInCi = (): boolean => !['', 'false', '0'].includes(process.env.CI ?? '')

export function checkStoreDefault({ isDefault, location, url }: Target, warn: WarningListener): void {
  if (!isDefault) return
  warn({
    name: 'HoldfastWarning',
    code: 'HOLDFAST_DEFAULT_STORE',
    message:
      `no store is set, so this host uses its own file, ${location}, and every other host or CI runner would do the ` +
      `work too. Pass --store or set HOLDFAST_STORE; for a single host, name that file: --store ${shellWord(url)}`,
  })
}
