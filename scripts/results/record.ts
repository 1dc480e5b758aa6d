/** Writes what a soak or benchmark prints to a file, with the version and the hardware. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism, cpus, loadavg, totalmem } from 'node:os'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { format } from 'node:util'

export const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
/** The results that the manual uses. */
export const PUBLISHED = 'results'
/** The latest run of each command. Git ignores it. */
export const LATEST = 'results/latest'

/** Names a file in `LATEST`. `command` is the text after `npm run`, such as `soak torture --seed 1`. */
export const fileNameOf = (command: string): string => `${command.replace(/\W+/g, '-').slice(0, 200)}.md`

/** Returns a fact from the list at the top of a result file. */
export const factOf = (result: string, name: string): string | undefined =>
  new RegExp(`^- ${name}: (.*)`, 'm').exec(result)?.[1]

function describeVersion(): string {
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
  const hasChanges = /^## Unreleased/m.test(readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8'))
  return hasChanges ? `${version} with unreleased changes` : version
}

/** Untracked files count as changes too, because a new benchmark may be among them. */
function describeCommit(): string {
  const git = (...args: string[]) => spawnSync('git', args, { cwd: ROOT, encoding: 'utf8' }).stdout?.trim()
  const commit = git('rev-parse', '--short=8', 'HEAD')
  if (!commit) return 'unknown'
  return git('status', '--porcelain') ? `${commit}-dirty` : commit
}

/**
 * Records what `run` prints with `console.log()`, so print progress with `console.error()`. The file is written when
 * the process exits, so that it also covers a run that throws.
 */
export async function recordResult(command: string, run: () => Promise<void>): Promise<void> {
  const facts = {
    Version: describeVersion(),
    Commit: describeCommit(),
    Date: new Date().toISOString().slice(0, 10),
    Hardware: `${availableParallelism()} cores (${cpus()[0]?.model.trim()}), ${Math.round(totalmem() / 2 ** 30)} GiB`,
    Runtime: `Node.js ${process.versions.node} on ${process.platform}`,
    'Load average at the start': loadavg()[0]?.toFixed(1),
  }
  const output: string[] = []
  const { log } = console
  console.log = (...values: unknown[]) => {
    output.push(format(...values))
    log(...values)
  }
  process.once('exit', (code) => {
    const list = Object.entries({ ...facts, 'Exit code': code }).map(([name, value]) => `- ${name}: ${value}`)
    const file = join(ROOT, LATEST, fileNameOf(command))
    mkdirSync(join(ROOT, LATEST), { recursive: true })
    writeFileSync(file, [`# ${command}`, '', ...list, '', ...output, ''].join('\n'))
    console.error(`wrote ${relative('.', file)}`)
  })
  await run()
}
