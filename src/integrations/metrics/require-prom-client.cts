declare const __webpack_require__: unknown

/**
 * This file is CommonJS so that bundlers see the `require` calls. A bundled application and holdfast then share one copy
 * of the client, and therefore its default registry.
 */
module.exports = (name: string): unknown => {
  try {
    if (name === 'prom-client') return require('prom-client')
    // webpack skips this branch. It would otherwise warn of the missing package in every build that uses the old name.
    return typeof __webpack_require__ === 'function' ? undefined : require('@prometheus-io/client')
  } catch {
    return undefined
  }
}
