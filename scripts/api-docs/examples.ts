/** Turns the `@example` blocks of doc comments into modules that compile by themselves. */

const EXAMPLE = /(?<=^@example\n```ts\n).*?(?=\n```)/gms
const IMPORTS = /^(?:import [^']*'.*\n)*/

/** Whether an example uses `leases` without declaring it, as those in the source may. */
export const takesLeases = (code: string): boolean =>
  /(?<![\w':])leases(?:\s*\.\w|[,)])/.test(code) && !/\b(?:const|using) (?:{ )?leases\b/.test(code)

function declareLeases(code: string): string {
  const imports = IMPORTS.exec(code)?.[0] ?? ''
  return [
    `import type { Leases } from 'holdfast'\n${imports}`,
    'declare const leases: Leases // from connect()\n',
    code.slice(imports.length).trimStart(),
  ].join('\n')
}

/** Returns the code of each example in a doc comment. */
export const examplesOf = (comment: string): string[] =>
  (comment.replace(/^ *\* ?/gm, '').match(EXAMPLE) ?? []).map((code) =>
    takesLeases(code) ? declareLeases(code) : code,
  )

/** Returns the Markdown of each example. An example that several overloads share appears once. */
export const printExamples = (examples: readonly string[]): string[] =>
  [...new Set(examples)].map((code) => `Example:\n\n\`\`\`ts\n${code}\n\`\`\``)
