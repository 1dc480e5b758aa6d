/** The torture bundle has its own error classes and output queue, so it reports errors itself. */

import { exitCodeOf } from '../../src/cli/exit.js'
import { CLI_STYLE } from '../../src/cli/output/cli-style.js'
import { flushMessages, say } from '../../src/cli/output/output.js'
import type { Parsed } from '../../src/cli/parser/args.js'
import { errorMessage } from '../../src/util/error-message.js'
import { setMessageStyle } from '../../src/util/message-style.js'
import { runCommand } from './torture/command.js'

const FLUSH_TIMEOUT_MS = 2_000

export async function main(parsed: Parsed): Promise<number> {
  setMessageStyle(CLI_STYLE)
  try {
    return await runCommand(parsed)
  } catch (error) {
    const exitCode = exitCodeOf(error)
    if (exitCode === null) throw error
    say(errorMessage(error))
    return exitCode
  } finally {
    await flushMessages(FLUSH_TIMEOUT_MS)
  }
}
