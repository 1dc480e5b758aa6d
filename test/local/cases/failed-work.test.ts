/** Work gives its signal to Node.js and then throws. The process must live, and calls in progress must finish. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { createServer } from 'node:http'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { after, describe, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

const INVALID = new Error('the line is invalid')
const server = createServer().listen(0, '127.0.0.1')
await once(server, 'listening')
after(() => server.close().closeAllConnections())
const url = `http://127.0.0.1:${server.address().port}`

const CALLS = {
  'a lease': (leases, work) => leases.run('k', work),
  'a group': (leases, work) => leases.runAll(['k', 'l'], work),
  'a permit': (leases, work) => leases.semaphore('k', { limit: 2 }).run(work),
  'a job': (leases, work) => leases.once('k', { slot: 'import' }, work),
}

/** Starts a request, and resolves when the server has sent the first line of its answer. */
async function download(signal) {
  const response = fetch(url, { signal })
  const [, answer] = await once(server, 'request')
  answer.write('first\n')
  return { response: await response, answer }
}

/** Each starts something with the signal. The function that it returns lets that finish, and checks the result. */
const USES = {
  async 'readline over a file'(signal) {
    const input = createReadStream(process.execPath, { signal, end: 2_000_000 })
    await createInterface({ input })[Symbol.asyncIterator]().next()
    return () => assert.equal(input.errored ?? input.destroy().errored, null)
  },
  async 'readline over a download'(signal) {
    const { response, answer } = await download(signal)
    const lines = createInterface({ input: Readable.fromWeb(response.body) })[Symbol.asyncIterator]()
    await lines.next()
    return async () => {
      answer.end('last\n')
      assert.deepEqual(await Array.fromAsync(lines), ['last'])
    }
  },
  async 'a request that is awaited later'(signal) {
    const { response, answer } = await download(signal)
    const text = response.text()
    return async () => {
      answer.end('last')
      assert.equal(await text, 'first\nlast')
    }
  },
  async 'a child process'(signal) {
    const child = spawn(process.execPath, ['-e', 'process.stdin.resume()'], { signal })
    await once(child, 'spawn')
    return async () => {
      child.stdin.end()
      assert.deepEqual(await once(child, 'exit'), [0, null])
    }
  },
}

for (const [holder, call] of Object.entries(CALLS))
  describe(holder, () => {
    for (const [name, start] of Object.entries(USES))
      test(`${name} goes on, and a new request is refused`, async () => {
        await using leases = createLeases(memoryStore(), { ttlMs: 60_000, onWarning() {} })
        let given = null
        let finish = null
        const work = async ({ signal }) => {
          given = signal
          finish = await start(signal)
          throw INVALID
        }
        await assert.rejects(call(leases, work), INVALID)
        await finish()
        await assert.rejects(fetch(url, { signal: given }), { reason: 'work-failed', cause: INVALID })
      })
  })
