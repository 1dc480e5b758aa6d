/** Breaks declarations into lines that fit the site. The compiler prints each signature on one line, however long. */
import { execFileSync } from 'node:child_process'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { COLUMNS } from './comments.js'

const BIOME = createRequire(import.meta.url).resolve('@biomejs/biome/bin/biome')
const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const SEPARATOR = '\n// The next declaration\n'

/** Maps each declaration to its formatted text. It takes them all at once, so that Biome starts only once. */
export function formatAll(declarations: readonly string[]): Map<string, string> {
  const args = [BIOME, 'format', '--stdin-file-path=src/api.d.ts', `--line-width=${COLUMNS}`]
  const input = declarations.join(SEPARATOR)
  const output = execFileSync(process.execPath, args, { cwd: ROOT, input, encoding: 'utf8' }).split(SEPARATOR)
  return new Map(declarations.map((code, index) => [code, (output[index] as string).trim()]))
}
