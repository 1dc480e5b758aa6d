/** Translates a failure's locations afterwards, because loading source maps would slow down every test process. */
import { existsSync, readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'

/** A compiled file, as a path or a URL, with or without a line and a column. */
const LOCATION = /(?:[^\s('"]*[\\/])?dist[\\/]((?:src|lab|test|scripts)[\\/][\w\\/.-]+\.c?js)(?::(\d+):(\d+))?/g

/** Replaces each location in `dist/` with the one in the TypeScript source, relative to the working directory. */
export function toSourceLines(text: string): string {
  return text.replace(LOCATION, (whole, compiled: string, line?: string, column?: string) => {
    const file = compiled.replaceAll('\\', '/')
    const map = `dist/${file}.map`
    if (!existsSync(map)) return whole
    const source = file.replace(/js$/, 'ts')
    if (line === undefined) return whole === `dist/${file}` || whole === `dist\\${compiled}` ? source : whole
    const entry = new SourceMap(JSON.parse(readFileSync(map, 'utf8'))).findEntry(Number(line) - 1, Number(column) - 1)
    return 'originalLine' in entry ? `${source}:${entry.originalLine + 1}:${entry.originalColumn + 1}` : whole
  })
}
