/** Initializing a database takes seconds, so test servers start from a copy of a cached data directory. */
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, lstatSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
/** Not in `TMPDIR`, which the test runner may remove after each run. */
const CACHE = `/var/tmp/holdfast-test-templates-${process.getuid?.()}`
const templates = new Map<string, Promise<string>>()

export interface Template {
  /** The server program. Its version and `args` identify the template. */
  readonly program: string
  readonly args: readonly string[]
  /** Creates the directory `data` inside the empty directory `home`. */
  initialize(home: string): Promise<unknown>
}

/** Copies the template's data directory to `destination`, creating the template first if necessary. */
export async function copyTemplate(template: Template, destination: string): Promise<void> {
  const key = JSON.stringify([template.program, template.args])
  const home = templates.get(key) ?? findOrCreate(template, key)
  templates.set(key, home)
  await run('cp', ['-a', join(await home, 'data'), destination])
}

async function findOrCreate({ program, initialize }: Template, key: string): Promise<string> {
  mkdirSync(CACHE, { recursive: true, mode: 0o755 })
  if (lstatSync(CACHE).uid !== process.getuid?.()) throw new Error(`${CACHE} belongs to another user`)
  const { stdout: version } = await run(program, ['--version'])
  const digest = createHash('sha256').update(key).update(version).digest('hex').slice(0, 16)
  const home = join(CACHE, `${basename(program)}-${digest}`)
  if (existsSync(home)) return home
  const draft = mkdtempSync(`${home}-draft-`)
  try {
    await initialize(draft)
    renameSync(draft, home)
  } catch (error) {
    rmSync(draft, { recursive: true, force: true })
    // The rename fails if another process finished first.
    if (!existsSync(home)) throw error
  }
  return home
}
