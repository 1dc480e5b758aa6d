/** This file is CommonJS so that bundlers see the `require` call and include the package. */
module.exports = (): unknown => {
  try {
    return require('@opentelemetry/api')
  } catch {
    return undefined
  }
}
