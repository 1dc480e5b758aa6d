import { EXIT, usageError } from '../exit.js'
import { print } from '../output/output.js'
import type { Parsed } from '../parser/args.js'
import { SHELLS } from '../specs/completion.js'

/** Scripts are loaded on demand. */
const SCRIPTS: Record<(typeof SHELLS)[number], () => Promise<string>> = {
  bash: async () => (await import('../parser/completion/bash.js')).bash(),
  zsh: async () => (await import('../parser/completion/zsh.js')).zsh(),
  fish: async () => (await import('../parser/completion/fish.js')).fish(),
}

/** `holdfast completion bash|zsh|fish` */
export async function completion(parsed: Parsed): Promise<number> {
  const word = parsed.positionals[0] ?? ''
  const shell = SHELLS.find((each) => each === word)
  if (!shell) throw usageError(`unsupported shell ${JSON.stringify(word)}; supported shells: ${SHELLS.join(', ')}`)
  await print(await SCRIPTS[shell]())
  return EXIT.ok
}
