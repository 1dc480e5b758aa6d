/**
 * Fills the tables that follow a comment such as `<!-- result: bench round-trips -->`. Each is replaced by the table
 * with the same header in that command's result file.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { factOf, ROOT } from './record.js'

const MARKED = /^<!-- result: (.+) -->\n((?:\|.*\n)+)(?:\n\*Measured with .*\n)?/gm

const compact = (table: string): string => table.replace(/ {2,}/g, ' ').replace(/-{4,}/g, '---')
const headerOf = (table: string): string => compact(table).split('\n')[0] as string

export const manualPages = (): string[] =>
  readdirSync(join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.md'))
    .map((file) => join(ROOT, 'docs', file))

/** Returns the names of the result files that a page links to. */
export const linkedResults = (page: string): string[] => page.match(/(?<=\/results\/)[\w-]+\.md/g) ?? []

/** @throws Error if a result is that of a failed run, or lacks the table. */
export function fillTables(page: string, resultOf: (command: string) => string): string {
  return page.replace(MARKED, (_all, command: string, old: string) => {
    const result = resultOf(command)
    if (Number(factOf(result, 'Exit code') ?? 0) !== 0)
      throw new Error(`"${command}" failed. Run it again, or delete its result.`)
    const [table, ...others] = result.match(/(?:^\|.*\n)+/gm)?.filter((each) => headerOf(each) === headerOf(old)) ?? []
    if (!table || others.length > 0) throw new Error(`"${command}" must print one table with ${headerOf(old)}`)
    const [version, hardware, runtime] = ['Version', 'Hardware', 'Runtime'].map((name) => factOf(result, name))
    // The changes have been released by the time that someone reads the manual.
    const build = version?.replace(/(.*) with unreleased changes/, 'between $1 and the next release')
    const caption = `*Measured with holdfast ${build}; ${runtime}; ${hardware}.*`
    return `<!-- result: ${command} -->\n${compact(table)}\n${caption}\n`
  })
}
