/** Starts programs under `tracing.ts`, and reads what it recorded. */
import { readFileSync } from 'node:fs'

export const tracedEnv = (file: string) => ({
  NODE_OPTIONS: `--import=${new URL('tracing.js', import.meta.url)}`,
  SPANS_FILE: file,
})

/** `path` has the names from the root of the span's trace down to its parent. */
export function readSpans(file: string): { name: string; statement: string; path: string[] }[] {
  const spans = readFileSync(file, 'utf8')
    .split('\n')
    .filter(Boolean)
    .map((line) => JSON.parse(line))
  const byId = new Map(spans.map((span) => [span.id, span]))
  const pathOf = ({ parent }) =>
    !parent ? [] : byId.has(parent) ? [...pathOf(byId.get(parent)), byId.get(parent).name] : ['unfinished']
  return spans.map((span) => ({ name: span.name, statement: span.statement, path: pathOf(span) }))
}
