/** Finds the result that the manual cites. A published file has a short name, and its heading is the whole command. */
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { factOf, LATEST, PUBLISHED } from './record.js'

export interface Result {
  /** The file's name in its directory. */
  readonly name: string
  readonly command: string
  readonly text: string
}

function readResults(directory: string): Result[] {
  return (existsSync(directory) ? readdirSync(directory) : [])
    .filter((name) => name.endsWith('.md'))
    .map((name) => {
      const text = readFileSync(join(directory, name), 'utf8')
      return { name, command: /^# (.*)/.exec(text)?.[1] ?? '', text }
    })
}

/** `soak torture --seed 1` is first published as `soak-torture.md`. */
const shortNameOf = (command: string): string => `${command.split(' ', 2).join('-')}.md`

export class Catalog {
  /** The latest runs that replace or add to the published results, by the name under which to publish them. */
  readonly renewed = new Map<string, Result>()
  readonly #root: string
  readonly #published: readonly Result[]
  readonly #latest: readonly Result[]

  constructor(root: string) {
    this.#root = root
    this.#published = readResults(join(root, PUBLISHED))
    this.#latest = readResults(join(root, LATEST))
  }

  /** Returns the text of the result of a command. */
  byCommand(command: string): string {
    const name = this.#published.find((each) => each.command === command)?.name ?? shortNameOf(command)
    const result = this.#find(name)
    if (result.command !== command)
      throw new Error(`${name} is the result of "${result.command}". Rename or delete it to publish "${command}".`)
    return result.text
  }

  /** Returns the text of the result that a link names. */
  byName(name: string): string {
    return this.#find(name).text
  }

  #find(name: string): Result {
    const published = this.#published.find((each) => each.name === name)
    const [latest, other] = this.#latest.filter(({ command }) =>
      published ? command === published.command : shortNameOf(command) === name,
    )
    if (other) throw new Error(`${LATEST} has several results that could become ${name}. Delete all but one.`)
    const result = latest ?? published
    if (!result) throw new Error(`There is no result for ${name}. Run its command first.`)
    if (latest) {
      this.#assertRepeatable(latest)
      this.renewed.set(name, latest)
    }
    return result
  }

  #assertRepeatable({ command, text }: Result): void {
    const commit = factOf(text, 'Commit') ?? 'unknown'
    const isInHistory = () =>
      spawnSync('git', ['merge-base', '--is-ancestor', commit, 'HEAD'], { cwd: this.#root }).status === 0
    if (/^[\da-f]+$/.test(commit) && isInHistory()) return
    throw new Error(
      `"${command}" ran on ${commit}, which is not a commit of this branch, so nobody could repeat it. ` +
        `Commit your changes and run it again, or delete its result in ${LATEST}.`,
    )
  }
}
