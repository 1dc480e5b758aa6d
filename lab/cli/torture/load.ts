import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { usageError } from '../../../src/cli/exit.js'
import type { Parsed } from '../../../src/cli/parser/args.js'
import { executable, notInExecutable } from '../../../src/runtime/executable.js'
import { TORTURE_PROGRAM } from '../programs.js'

/** Runs `holdfast torture`. It is a separate bundle, so that other commands do not pay for parsing it. */
export async function torture(parsed: Parsed): Promise<number> {
  if (executable()) throw usageError(notInExecutable('torture'))
  // Code from the code cache cannot use `import()`.
  const program: { main: typeof torture } = createRequire(TORTURE_PROGRAM)(fileURLToPath(TORTURE_PROGRAM))
  return program.main(parsed)
}
