import type { Parsed } from '../parser/args.js'
import { commandNamed } from '../parser/commands.js'
import { EXIT } from '../exit.js'
import { helpOf, overview } from '../parser/help.js'
import { print } from '../output/output.js'

/** `holdfast help [command]` */
export async function help(parsed: Parsed): Promise<number> {
  const [word] = parsed.positionals
  await print(word === undefined ? overview() : helpOf(commandNamed(word)))
  return EXIT.ok
}
