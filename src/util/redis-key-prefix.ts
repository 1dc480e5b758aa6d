type Options = { readonly keyPrefix?: unknown }

/**
 * Returns the `keyPrefix` of an ioredis or node-redis client. A node-redis Cluster keeps its options in `_options`, and
 * a pool or a Sentinel client exposes only `_keyPrefix`.
 */
export function keyPrefixOf(client: unknown): string {
  const { options, _options, _keyPrefix } = Object(client) as {
    options?: Options
    _options?: Options
    _keyPrefix?: unknown
  }
  return String((options ?? _options)?.keyPrefix ?? _keyPrefix ?? '')
}
