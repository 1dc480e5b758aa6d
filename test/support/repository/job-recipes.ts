/** Reads the code of `examples/recipes.md`, so that tests run it as it stands on the page. */
import { readFileSync } from 'node:fs'
import { codeBlocks } from './markdown.js'

const PAGE = 'examples/recipes.md'
const sections = readFileSync(new URL(`../../../../${PAGE}`, import.meta.url), 'utf8').split(/^## /m)

export function recipe(heading: string, language = 'js'): string {
  const section = sections.find((text) => text.startsWith(heading)) ?? ''
  const block = codeBlocks(PAGE, section).find((each) => each.language === language)
  if (!block) throw new Error(`${PAGE} has no ${language} block under "${heading}"`)
  return block.code
}

/** `scope` supplies what the code imports or takes for granted. Returns the value of the expression `result`. */
export function runRecipe(code: string, scope: Record<string, unknown>, result = 'undefined') {
  const body = `${code.replace(/^import .*$/gm, '')}\nreturn ${result}`
  return new Function(...Object.keys(scope), body)(...Object.values(scope))
}
