import { flushOutput, OutputCapture } from '../cron/output-capture.js'
import type { LaunchOptions } from '../process/child.js'
import type { Grant } from './grant.js'

/** Passes the output of `holdfast run --record-output` on, and stores its end if the command does not succeed. */
export async function withRecordedOutput(
  { run, lease }: Grant,
  runCommand: (launch: LaunchOptions) => Promise<number>,
): Promise<number> {
  const capture = await OutputCapture.open(lease.key)
  try {
    return await runCommand({
      stdio: ['inherit', ...capture.stdio],
      onOutput: (stream, fd) => capture.read(stream, fd),
    })
  } finally {
    const output = await capture.finish(false)
    run?.recordOutput(output.toString())
    await flushOutput()
  }
}
