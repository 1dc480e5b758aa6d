/**
 * Builds a mutant: a temporary copy of the compiled code with a safeguard removed by text replacement. Each pattern
 * must match exactly once, so that a refactoring cannot disable a mutant unnoticed.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type * as Simulation from '../../../lab/simulation/index.js'

export const BUILT = fileURLToPath(new URL('../../../src', import.meta.url))

export interface Edit {
  /** The path of a compiled file, relative to `dist/src`. */
  readonly file: string
  readonly from: string
  readonly to: string
}

/** Returns the text of the edit's file in `root` after the edit. */
export function editedText(root: string, { file, from, to }: Edit): string {
  const text = readFileSync(join(root, file), 'utf8')
  const found = text.split(from).length - 1
  if (found !== 1) throw new Error(`expected one match in ${file}, but found ${found}; update: ${from}`)
  return text.replace(from, () => to)
}

/** Applies the edits to a copy of the build and loads its simulator. `end` deletes the copy. */
export async function mutate(edits: readonly Edit[]): Promise<{
  readonly module: URL
  readonly simulation: typeof Simulation
  end(): void
}> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-mutant-'))
  const end = () => rmSync(directory, { recursive: true, force: true })
  try {
    for (const part of ['src', 'lab/simulation'])
      cpSync(join(BUILT, '..', part), join(directory, part), {
        recursive: true,
        filter: (path) => !/\.(?:d\.ts|map)$|[\\/]cli$/.test(path),
      })
    writeFileSync(join(directory, 'package.json'), '{"type":"module"}')
    for (const edit of edits) writeFileSync(join(directory, 'src', edit.file), editedText(join(directory, 'src'), edit))
    const module = pathToFileURL(join(directory, 'lab/simulation/index.js'))
    return { module, simulation: await import(module.href), end }
  } catch (error) {
    end()
    throw error
  }
}
