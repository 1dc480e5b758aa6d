/**
 * This file is CommonJS so that bundlers see the `require` call. A bundled application and holdfast then share one copy
 * of prom-client, and therefore its default registry.
 */
module.exports = (): unknown => {
  try {
    return require('prom-client')
  } catch {
    return undefined
  }
}
