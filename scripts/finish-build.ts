/** Runs after compilation: removes stale output, then builds the CLI, the library and the manual page. */
import { chmodSync, existsSync, readdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { renderManualPage } from '../src/cli/parser/man.js'
import { bundle } from './bundle.js'
import { copyDeclarations } from './declarations.js'
import { buildLibrary } from './library.js'

const root = fileURLToPath(new URL('../..', import.meta.url))

/** `src/index.d.ts`, `src/index.js` and `src/index.js.map` come from `src/index.ts`. */
const sourceOf = (output: string) => output.replace(/(?:\.d)?\.(c?)[jt]s(?:\.map)?$/, '.$1ts')

/** Removes output files whose source no longer exists, and then empty directories. */
function sweep(directory: string): void {
  const built = join(root, 'dist', directory)
  for (const entry of readdirSync(built, { withFileTypes: true })) {
    const path = join(directory, entry.name)
    if (entry.isDirectory()) sweep(path)
    else if (!existsSync(join(root, sourceOf(path)))) rmSync(join(root, 'dist', path))
  }
  if (readdirSync(built).length === 0) rmdirSync(built)
}

const { bin, man, version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  bin: Record<string, string>
  man: string
  version: string
}

sweep('.')
await buildLibrary(root, await bundle(root))
copyDeclarations(root)
for (const file of Object.values(bin)) chmodSync(join(root, file), 0o755)
writeFileSync(join(root, man), renderManualPage(version))
