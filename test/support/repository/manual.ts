/** Reads code from the manual, so that tests run it as it stands on the page. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { transformSync } from 'esbuild'
import { codeBlocks } from './markdown.js'

/** Returns the text under a second-level heading. `page` is a path such as `guides/orms`. */
export function section(page: string, heading: string): string {
  const sections = readFileSync(new URL(`../../../../docs/${page}.md`, import.meta.url), 'utf8').split(/^## /m)
  return sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(`${page} lacks "${heading}"`)
}

export function example(page: string, heading: string, language: string, index = 0): string {
  const blocks = codeBlocks(page, section(page, heading)).filter((block) => block.language === language)
  return blocks[index]?.code ?? assert.fail(`${page} lacks a ${language} block under "${heading}"`)
}

/** Changes an example, and fails if the page no longer has that text. */
export function edited(code: string, pattern: RegExp, replacement: string): string {
  assert.match(code, pattern)
  return code.replace(pattern, replacement)
}

/** `scope` supplies what the code imports or takes for granted. Resolves to the value of the expression `result`. */
export function runExample<T>(code: string, scope: Record<string, unknown>, result = 'undefined'): Promise<T> {
  const body = transformSync(code.replace(/^import .*$|^export /gm, ''), { loader: 'ts' }).code
  return new Function(...Object.keys(scope), `return (async () => {${body}return ${result}})()`)(
    ...Object.values(scope),
  )
}
