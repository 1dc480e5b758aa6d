/** Replicas that start together have the same things to write. They must not each wait for a turn to do so. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Store, sleep } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'

const METHODS = ['acquire', 'release', 'readRecord', 'writeRecord', 'peekRecord'] as const

/** Starts the replicas on a store whose waiters poll, as those of a table do. */
async function startTogether(count: number, roundTripMs: number) {
  const environment = virtualEnvironment(count, { wallMs: Date.parse('2030-01-01T01:59:30Z') })
  const server = memoryServer({ environment })
  const seen = { calls: 0, historyWrites: 0, runs: 0, warnings: [] as string[] }
  const replicas = Array.from({ length: count }, (_, index) => {
    const inner = server.connect()
    const delayed = METHODS.map((method) => [
      method,
      async (request, ...rest) => {
        seen.calls++
        if (method === 'writeRecord' && request.key.name.endsWith('history')) seen.historyWrites++
        await sleep(environment.clock, roundTripMs)
        return inner[method](method === 'acquire' ? { ...request, queue: false } : request, ...rest)
      },
    ])
    const store: Store = { ...inner, ...Object.fromEntries(delayed), watch: undefined }
    const onWarning = ({ code }) => void seen.warnings.push(code)
    const leases = createLeases(store, { environment, label: `replica ${index}`, onWarning })
    schedule(leases, 'job', { cron: '0 2 * * *', timeZone: 'UTC' }, () => void seen.runs++)
    return leases
  })
  await environment.advance(20_000)
  const atStart = { ...seen }
  const listed = await environment.runUntil((replicas[0] as (typeof replicas)[0]).replicas())
  await environment.advance(30_000)
  return { ...atStart, listed: listed.length, runs: seen.runs }
}

for (const roundTripMs of [10, 60])
  test(`at ${roundTripMs} ms, fifty replicas that start together make about as many calls each as five`, async () => {
    const [few, many] = [await startTogether(5, roundTripMs), await startTogether(50, roundTripMs)]
    const figures = JSON.stringify({ few, many })
    assert.deepEqual([many.listed, many.runs, many.warnings], [50, 1, []])
    assert.ok(many.historyWrites <= 10, figures)
    assert.ok(many.calls < 20 * few.calls, figures)
  })
