/**
 * Preloaded into the CLI processes that tests start. It keeps V8's compiled form of the bundles until the next build,
 * which saves a fifth of each start. The package tests run the CLI without this.
 */
const { existsSync, readFileSync, renameSync, statSync, writeFileSync } = require('node:fs')
const Module = require('node:module')
const { basename, dirname, join } = require('node:path')
const { Script } = require('node:vm')

const compile = Module.prototype._compile
Module.prototype._compile = function (source, filename, ...rest) {
  if (!filename.includes('/dist/bundle/')) return compile.call(this, source, filename, ...rest)
  const { ino, mtimeMs } = statSync(filename)
  const cache = join(
    __dirname,
    '../../../dist/test',
    `${basename(filename)}-${ino}-${mtimeMs}-${process.version}.cache`,
  )
  const cachedData = existsSync(cache) ? readFileSync(cache) : undefined
  // Cached code cannot call `import()`, so it borrows this module's. The bundles import only absolute URLs.
  const body = source.replace(/^#!.*/, '').replaceAll('await import(', 'await dynamicImport(')
  const script = new Script(`(dynamicImport) => ${Module.wrap(body)}`, { filename, cachedData })
  const load = script.runInThisContext()((url) => import(url))
  load.call(this.exports, this.exports, Module.createRequire(filename), this, filename, dirname(filename))
  if (cachedData) return
  try {
    writeFileSync(`${cache}-${process.pid}`, script.createCachedData())
    renameSync(`${cache}-${process.pid}`, cache)
  } catch {
    // The test has taken away the permission to write.
  }
}
