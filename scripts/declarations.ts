/**
 * Copies the public declarations into a CommonJS directory. Both builds share them, because two declarations of a class
 * with private members are incompatible types.
 */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { publicModules } from './public-modules.js'

/**
 * Begins each entry point. A project's `types` may omit `@types/node`, and its `target` may predate `ErrorOptions`. The
 * declarations of Node.js bring in the rest of the standard library that these need.
 */
const REFERENCES = '/// <reference types="node" />\n/// <reference lib="es2022.error" />\n'

/** Returns the given declaration files and all that they import. Paths are relative to `directory`. */
function reachableDeclarations(directory: string, entries: readonly string[]): Set<string> {
  const found = new Set(entries)
  for (const file of found) {
    const code = readFileSync(join(directory, file), 'utf8').replace(/\/\*\*.*?\*\//gs, '')
    for (const [, path] of code.matchAll(/["'](\.\.?\/[^"']+)\.js["']/g)) found.add(join(dirname(file), `${path}.d.ts`))
  }
  return found
}

export function copyDeclarations(root: string): void {
  const source = join(root, 'dist')
  const target = join(root, 'dist/types')
  const modules = publicModules(root).map(({ path }) => path)
  const entries = modules.map((path) => `${path}.d.ts`)
  for (const file of reachableDeclarations(source, entries)) cpSync(join(source, file), join(target, file))
  for (const file of entries) writeFileSync(join(target, file), REFERENCES + readFileSync(join(source, file), 'utf8'))
  for (const path of modules) writeFileSync(join(target, `${path}.d.mts`), `export * from './${basename(path)}.js'\n`)
  writeFileSync(join(target, 'package.json'), '{ "type": "commonjs" }\n')
}
