import { keyPrefixOf } from '../../../util/redis-key-prefix.js'
import type { Settings } from '../options.js'

type PlainKeyMapping = NonNullable<Settings['plainKey']>

/** Other libraries write through the client, which adds its `keyPrefix`. A mapping without it would exclude nobody. */
export function withKeyPrefixWarning(mapping: PlainKeyMapping, client: unknown, settings: Settings): PlainKeyMapping {
  const keyPrefix = keyPrefixOf(client)
  return (key, namespace) => {
    const name = mapping(key, namespace)
    if (typeof name !== 'string' || name.startsWith(keyPrefix)) return name
    settings.warnings.warn(
      'HOLDFAST_CONFIG_MISMATCH',
      `plainKey returned ${JSON.stringify(name)}, which lacks the client's keyPrefix ${JSON.stringify(keyPrefix)}. ` +
        'A library that uses this client sets another key, so both can hold the lock. Add the prefix in plainKey.',
      'plainKey',
    )
    return name
  }
}
