/** One contestant of the benchmark `batch-peers`: `batch-worker.js SETUP`. Each message starts an attempt. */
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { BATCH_CONTESTANTS, type BatchContestantId } from '../contestants/batches.js'

export interface Setup {
  readonly id: BatchContestantId
  readonly items: number
  readonly url: string
  /** The same database, without the relay. */
  readonly directUrl: string
}

const POLL_MS = 20

const { id, items, url, directUrl } = JSON.parse(process.argv[2] ?? '') as Setup
const direct = new pg.Client(directUrl)

async function untilCommitted(): Promise<void> {
  while (Number((await direct.query('SELECT count(*) FROM invoices')).rows[0].count) < items) await sleep(POLL_MS)
}

process.on('disconnect', () => process.exit())
await direct.connect()
const attempt = await BATCH_CONTESTANTS[id].start({ url, items, untilCommitted })
process.on('message', async () => {
  await attempt()
  process.send?.('done')
})
process.send?.('ready')
