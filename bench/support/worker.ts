/** A child process that runs jobs for one contestant: `worker.js ID SETUP`. */
import { ALL_CONTESTANTS, type AnyId } from '../contestants/index.js'
import { JOBS } from '../jobs/index.js'
import { trackSockets } from './socket-bytes.js'
import type { JobReply, JobRequest } from './workers.js'

trackSockets()
const [id, setup] = process.argv.slice(2)
const opened = ALL_CONTESTANTS[id as AnyId].open(JSON.parse(setup ?? ''))

process.on('message', async ({ number, job, params }: JobRequest) => {
  const respond = (reply: JobReply) => process.send?.(reply)
  try {
    const work = JOBS[job] as (contestant: Awaited<typeof opened>, params: unknown) => Promise<unknown>
    respond({ number, value: await work(await opened, params) })
  } catch (error) {
    respond({ number, error: error instanceof Error ? (error.stack ?? error.message) : String(error) })
  }
})
process.on('disconnect', () => process.exit())
