import type { Parsed } from '../parser/args.js'
import { TORTURE_PROGRAM } from '../programs.js'

/** Runs `holdfast torture`. It is a separate bundle, so that other commands do not pay for parsing it. */
export async function torture(parsed: Parsed): Promise<number> {
  const program: { main: typeof torture } = await import(TORTURE_PROGRAM.href)
  return program.main(parsed)
}
