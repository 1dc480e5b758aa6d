import { EXIT } from '../exit.js'
import { print } from '../output/output.js'
import type { Parsed } from '../parser/args.js'
import { findCommand } from '../parser/commands.js'
import { formatHelp, formatOverview } from '../parser/help.js'

/** `holdfast help [command]` */
export async function help(parsed: Parsed): Promise<number> {
  const [word] = parsed.positionals
  await print(word === undefined ? formatOverview() : formatHelp(findCommand(word)))
  return EXIT.ok
}
