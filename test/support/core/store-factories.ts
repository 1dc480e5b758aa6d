/** The built-in stores' factories, found by loading every entry point, with the options that each accepts. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'

/** No URL opens these. The simulator runs them. */
const WITHOUT_SERVER = ['memoryStore', 'casStore', 'observedStore']
export const UNKNOWN = { unknown: true }

/** Returns the names that a function lists when it refuses an unknown option. */
export function validOptions(...calls: (() => unknown)[]): string[] {
  const messages = calls.map((call) => {
    try {
      return `${call()}`
    } catch (error) {
      return (error as Error).message
    }
  })
  const listed = messages.map((message) => /Valid options: ([^.]+)/.exec(message)?.[1]).find(Boolean)
  assert.ok(listed, messages.join('\n'))
  return listed.split(', ')
}

export async function storeFactories() {
  const directory = new URL('../../../src/stores/', import.meta.url)
  const factories = []
  for (const file of readdirSync(directory).filter((each) => each.endsWith('.js'))) {
    const exports = await import(new URL(file, directory).href)
    for (const [name, create] of Object.entries(exports)) {
      if (!name.endsWith('Store') || WITHOUT_SERVER.includes(name)) continue
      const clients = [[], () => {}, { query() {}, send() {} }]
      const options = validOptions(...clients.map((client) => () => create(client, UNKNOWN)), () => create(UNKNOWN))
      factories.push({ name, create, options, exports, entry: file.slice(0, -'.js'.length) })
    }
  }
  return factories
}
