/** Runs `holdfast torture` for the soaks that use it, and keeps the results in files. */
import { spawn } from 'node:child_process'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import type { Summary } from '../../torture/result.js'

const CLI = fileURLToPath(new URL('../../../bundle/cli/main.js', import.meta.url))

/** Returns the named choices, or all of them if none is named. */
export function select<T extends string>(choices: readonly T[], names: readonly string[]): T[] {
  const selected = choices.filter((choice) => names.length === 0 || names.includes(choice))
  if (selected.length < names.length) throw new Error(`unknown or repeated name. Valid names: ${choices.join(', ')}`)
  return selected
}

/** Starts no further item after `SIGTERM`. */
export async function inParallel<T>(items: readonly T[], jobs: string, run: (item: T) => Promise<void>): Promise<void> {
  if (!(Number(jobs) >= 1)) throw new Error('--jobs must be at least 1')
  const queue = [...items]
  process.once('SIGTERM', () => queue.splice(0))
  const job = async () => {
    for (let item = queue.shift(); item; item = queue.shift()) await run(item)
  }
  await Promise.all(Array.from({ length: Number(jobs) }, job))
}

/** Writes the result to `base.json` and the report to `base.html`. */
export async function torture(kind: string, base: string, args: readonly string[]): Promise<void> {
  rmSync(`${base}.json`, { force: true })
  const child = spawn(process.execPath, [CLI, 'torture', '--launch', kind, ...args, '--json', `--report=${base}.html`])
  // An interrupted run still prints its result.
  const stop = () => child.kill()
  process.setMaxListeners(0).on('SIGTERM', stop)
  createInterface(child.stderr).on('line', (line) => console.error(line.replace('holdfast', basename(base))))
  writeFileSync(`${base}.json`, await text(child.stdout))
  process.off('SIGTERM', stop)
}

export function readResult(file: string): Summary | undefined {
  try {
    return JSON.parse(readFileSync(file, 'utf8'))
  } catch {
    return undefined
  }
}

export const markdown = (heads: readonly string[], rows: readonly (readonly unknown[])[]): string =>
  [heads, heads.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n')
