/** The torture bundle has its own error classes and output queue, so it reports errors itself. */
import { errorMessage } from '../util/error-message.js'
import { setMessageStyle } from '../util/message-style.js'
import { exitCodeOf } from './exit.js'
import { CLI_STYLE } from './output/cli-style.js'
import { flushMessages, say } from './output/output.js'
import type { Parsed } from './parser/args.js'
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
