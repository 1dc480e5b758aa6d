/**
 * Shows lease takeover between real processes. Run it with `npm run demo`; it takes about ten seconds.
 *
 * Two workers compete for a job. In the first scenario the holder is killed; in the second it is paused past its TTL.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { log, Worker, type WorkerMessage, withDirectory } from './demo/stage.js'

const formatMessage = (message: WorkerMessage): string | undefined =>
  ({
    waiting: 'waits: another process holds "nightly-report"',
    acquired: `holds "nightly-report" with fence ${message.fence}, and works`,
    wrote: `wrote its result with fence ${message.fence}`,
    lost: 'is notified that the lease is lost (lease.signal aborted)',
    refused: `tries to write anyway and is rejected: ${message.error}`,
  })[message.event]
const worker = (name: string, directory: string) => new Worker('./worker.js', name, [directory], formatMessage)

async function killedMidWork(directory: string): Promise<void> {
  console.log('\n1. The holder is killed with -9 in the middle of its work\n')
  const alice = worker('alice', directory)
  const first = await alice.waitFor('acquired')
  const bob = worker('bob', directory)
  await bob.waitFor('waiting')
  await sleep(1000)
  const killedAt = performance.now()
  log('(you)', 'kill -9 alice')
  await alice.kill()
  const second = await bob.waitFor('acquired')
  const gap = Math.round(performance.now() - killedAt)
  log(
    '(you)',
    `bob took over ${gap} ms later, with a larger fence: ${BigInt(second.fence ?? 0) > BigInt(first.fence ?? 0)}`,
  )
  await bob.waitFor('done')
  console.log('\nThe SQLite store notices a dead holder. On Redis or a SQL table, bob would wait for the TTL to end.')
}

async function pausedPastItsTtl(directory: string): Promise<void> {
  console.log('\n2. The holder is paused past its TTL (2 s), and comes back too late\n')
  const carol = worker('carol', directory)
  await carol.waitFor('acquired')
  const dave = worker('dave', directory)
  await dave.waitFor('waiting')
  carol.pause()
  log('(you)', "block carol's event loop: she can no longer renew her lease")
  await dave.waitFor('done')
  carol.resume()
  log('(you)', 'unblock carol: she resumes her work')
  await carol.waitFor('refused')
  const { written } = await carol.waitFor('done')
  console.log(`\nWritten: ${written}. No duplicate or stale writes.`)
}

await withDirectory(async (directory) => {
  await killedMidWork(directory)
  await pausedPastItsTtl(directory)
})
