/** Reads the public API from the built declarations. TypeScript 7 has no compiler API, so this uses TypeScript 5. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript-5'

export interface EntryPoint {
  /** The import specifier, such as `holdfast/redis`. */
  readonly name: string
  /** The exports by name, each resolved to the symbol that declares it. */
  readonly exports: ReadonlyMap<string, ts.Symbol>
}

export const resolve = (checker: ts.TypeChecker, symbol: ts.Symbol): ts.Symbol =>
  symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol

export interface Api {
  readonly checker: ts.TypeChecker
  /** In the order of `exports` in package.json. */
  readonly entryPoints: readonly EntryPoint[]
  /** The exports that exist at run time. A class that is exported with `export type` does not. */
  readonly values: ReadonlySet<ts.Symbol>
}

export function readEntryPoints(root: string): Api {
  const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    name: string
    exports: Record<string, { types: { default: string } }>
  }
  const files = Object.entries(manifest.exports)
    .filter(([subpath]) => subpath !== './package.json')
    .map(([subpath, target]) => ({
      name: manifest.name + subpath.slice(1),
      file: join(root, target.types.default),
    }))
  const program = ts.createProgram(
    files.map(({ file }) => file),
    { module: ts.ModuleKind.NodeNext, lib: ['lib.es2022.d.ts'], types: [] },
  )
  const checker = program.getTypeChecker()
  const values = new Set<ts.Symbol>()
  const entryPoints = files.map(({ name, file }) => {
    const source = program.getSourceFile(file)
    const module = source && checker.getSymbolAtLocation(source)
    if (!module) throw new Error(`${file} is missing or is not a module; run npm run build`)
    for (const symbol of checker.getTypeOfSymbol(module).getProperties()) values.add(resolve(checker, symbol))
    const exported = checker.getExportsOfModule(module)
    return { name, exports: new Map(exported.map((symbol) => [symbol.name, resolve(checker, symbol)])) }
  })
  return { checker, entryPoints, values }
}
