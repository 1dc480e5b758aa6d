/** Converts the compiled library to CommonJS, for loaders that cannot require an ES module, such as Jest's. */
import { copyFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, relative, sep } from 'node:path'
import { build } from 'esbuild'

/** `file` is relative to `dist/src`. */
export const isInLibrary = (file: string): boolean => !['..', 'cli', 'torture'].includes(file.split(sep)[0] ?? '')

/** Returns the given declaration files and all that they import. Paths are relative to `directory`. */
function reachableDeclarations(directory: string, entries: readonly string[]): Set<string> {
  const found = new Set(entries)
  for (const file of found) {
    const code = readFileSync(join(directory, file), 'utf8').replace(/\/\*\*.*?\*\//gs, '')
    for (const [, path] of code.matchAll(/["'](\.\.?\/[^"']+)\.js["']/g)) found.add(join(dirname(file), `${path}.d.ts`))
  }
  return found
}

export async function buildCommonJs(root: string): Promise<void> {
  const source = join(root, 'dist/src')
  const target = join(root, 'dist/cjs')
  const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter(isInLibrary)
  await build({
    entryPoints: files.filter((file) => file.endsWith('.js')).map((file) => join(source, file)),
    outbase: source,
    outdir: target,
    platform: 'node',
    format: 'cjs',
    target: 'node20.19',
    define: { 'import.meta.url': 'undefined' },
    supported: { 'dynamic-import': false },
    minifyWhitespace: true,
    lineLimit: 120,
    logLevel: 'warning',
  })
  writeFileSync(join(target, 'package.json'), '{ "type": "commonjs" }\n')

  // Both formats share one set of declarations, because two declarations of a class with private members are
  // incompatible types.
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string | { types: { import: string }; require: string }>
  }
  const entries = Object.values(exports).filter((entry) => typeof entry !== 'string')
  const declarations = entries.map((entry) => relative('dist/cjs', entry.require).replace(/\.js$/, '.d.ts'))
  for (const file of [...reachableDeclarations(source, declarations), ...files.filter((each) => each.endsWith('.cjs'))])
    copyFileSync(join(source, file), join(target, file))
  for (const entry of entries)
    writeFileSync(join(root, entry.types.import), `export * from './${basename(entry.require)}'\n`)
}
