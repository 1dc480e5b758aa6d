/** This has a file of its own, because it must load even on a version of Node.js that the CLI refuses. */
import { isatty } from 'node:tty'
import { EXIT } from '../exit.js'
import { print } from './output.js'

/** `eval` succeeds on empty input, so a failure prints code that ends the script. An interactive shell stays open. */
export async function printFailure(exitCode: number, args: readonly string[]): Promise<void> {
  if (exitCode === EXIT.output || args.includes('--json') || isatty(1)) return
  // Without quotes, `eval $(…)` expands each word as a pattern, and `*)` alone would match a file such as `notes (1)`.
  await print(`case $- in *i*)(exit ${exitCode});;*)exit ${exitCode};;esac\n`)
}
