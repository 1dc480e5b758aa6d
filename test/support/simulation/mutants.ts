/**
 * The shipped code with one guard taken away. Each mutant is a copy of the build in a temporary folder with a few words changed; where
 * those words are not there any more, or not only once, that is an error: the mutant would prove nothing.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type * as Simulation from '../../../src/simulation/index.js'

const built = fileURLToPath(new URL('../../../src', import.meta.url))

export interface Edit {
  /** A file of `src/`, as built. */
  readonly file: string
  readonly from: string
  readonly to: string
}

/** The simulator of the mutant, with the code that it plays. `end` removes it. */
export async function mutate(edits: readonly Edit[]): Promise<{
  readonly module: URL
  readonly simulation: typeof Simulation
  end(): void
}> {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-mutant-'))
  const end = () => rmSync(folder, { recursive: true, force: true })
  try {
    cpSync(built, join(folder, 'src'), { recursive: true, filter: (path) => !/\.(?:d\.ts|map)$|[\\/]cli$/.test(path) })
    writeFileSync(join(folder, 'package.json'), '{"type":"module"}')
    for (const { file, from, to } of edits) {
      const path = join(folder, 'src', file)
      const text = readFileSync(path, 'utf8')
      const found = text.split(from).length - 1
      if (found !== 1) throw new Error(`${file} has ${found} times what the mutant changes: ${from}`)
      writeFileSync(
        path,
        text.replace(from, () => to),
      )
    }
    const module = pathToFileURL(join(folder, 'src/simulation/index.js'))
    return { module, simulation: await import(module.href), end }
  } catch (error) {
    end()
    throw error
  }
}
