/**
 * Runs the module that the first argument names, or the default one. Lists the modules for `--help`, or if there is
 * neither a name nor a default.
 */
import { readdirSync } from 'node:fs'
import { recordResult } from './results/record.js'
import { SEARCH_PATH } from './test/prerequisites.js'

export interface Entry {
  /** One line for the list. */
  readonly summary: string
  run(args: readonly string[]): Promise<void>
}

export async function menu(what: string, directory: URL, defaultName?: string): Promise<void> {
  const names = readdirSync(directory)
    .filter((file) => file.endsWith('.js'))
    .map((file) => file.slice(0, -'.js'.length))
    .sort()
  const load = async (name: string) => (await import(new URL(`${name}.js`, directory).href)) as Entry

  const given = process.argv.slice(2)
  const isNamed = given[0] !== undefined && !given[0].startsWith('-')
  const [name, ...args] = isNamed || defaultName === undefined ? given : [defaultName, ...given]
  if (name === undefined || given.includes('--help')) {
    for (const each of names) console.log(`${each.padEnd(24)}${(await load(each)).summary}`)
  } else if (names.includes(name)) {
    process.env.PATH = SEARCH_PATH
    const entry = await load(name)
    await recordResult([what, name, ...args].join(' '), () => entry.run(args))
  } else {
    console.error(`unknown ${what} ${JSON.stringify(name)}. Valid names: ${names.join(', ')}`)
    process.exit(64)
  }
}
