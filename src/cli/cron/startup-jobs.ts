import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { errorMessage } from '../../util/error-message.js'
import { say } from '../output/output.js'
import { storeVariables } from '../run/runner.js'
import type { CommandSession } from '../run/session.js'
import type { Job } from './job.js'
import { homeOf } from './run-job.js'

/** Runs an `@reboot` line without a lease or supervision, so it can outlive holdfast. Never rejects. */
export async function runAtStartup({ key, command, variables, input }: Job, session: CommandSession): Promise<void> {
  const { quiet } = session.request
  const subject = `the @reboot job ${JSON.stringify(key)}`
  if (!quiet) say(`starting ${subject}`)
  try {
    const child = spawn(command[0] ?? '', command.slice(1), {
      cwd: homeOf(variables),
      env: { ...process.env, ...storeVariables(session), ...variables },
      stdio: [input ? 'pipe' : 'ignore', 'inherit', 'inherit'],
      detached: true,
    })
    child.unref()
    child.stdin?.on('error', () => {}).end(input)
    const [code, signal] = await once(child, 'exit')
    if (code !== 0) say(`${subject} failed with ${signal ?? `exit code ${code}`}`)
    else if (!quiet) say(`${subject} succeeded`)
  } catch (error) {
    say(`${subject} could not start: ${errorMessage(error)}`)
  }
}
