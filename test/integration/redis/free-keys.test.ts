/** The script that searches for free permits does not declare its keys, which a server or a proxy may refuse. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { Redis } from 'ioredis'
import { SeededRandom } from '../../../lab/simulation/index.js'
import { connect } from '../../../src/connect/index.js'
import { FIND_FREE } from '../../../src/stores/redis/lua/reads.js'
import { redisStore } from '../../../src/stores/redis.js'
import { permitKey } from '../../../src/util/derived-keys.js'
import { commandProxy } from '../../support/redis/command-proxy.js'
import { redisServer } from '../../support/servers/redis.js'

const server = await redisServer()
after(() => server.end())
const OPTIONS = { ttlMs: 30_000, onWarning() {} }
const open = (port: number, login = '') => connect(`redis://${login}127.0.0.1:${port}?trust-restart=yes`, OPTIONS)
const range = (length: number) => Array.from({ length }, (_, n) => n)

test('a search finds the first free keys after its start, at every size', async (t) => {
  const store = redisStore(new Redis({ port: server.port, lazyConnect: true }), { trustRestart: true })
  t.after(() => store.close())
  const random = new SeededRandom('free keys')
  for (const size of [1, 2, 10, 99, 100, 101, 200, 1_001, 10_000])
    for (const freeShare of [0, 0.002, 0.5, 1]) {
      const name = `${size} ${freeShare}`
      const isFree = range(size).map(() => random.next() < freeShare)
      const held = range(size).filter((n) => !isFree[n])
      await server.send('MSET', 'unrelated', 1, ...held.flatMap((n) => [`holdfast:lease:n:${name}${n || ''}`, 1]))
      for (const count of [1, 7, size + 1]) {
        const start = random.below(size)
        const search = { key: { namespace: 'n', name }, prefix: name, size, start, count }
        const expected = range(size).map((n) => (start + n) % size)
        const found = await store.findFree(search, { signal: t.signal })
        assert.deepEqual(found, expected.filter((n) => isFree[n]).slice(0, count), JSON.stringify(search))
      }
    }
})

async function assertWorks(leases, key: string): Promise<void> {
  await using others = await open(server.port)
  const semaphore = leases.semaphore(key, { limit: 100 })
  const keys = range(100).map((n) => permitKey(key, n))
  await using _held = await others.acquireAll(keys.toSpliced(61, 1))
  await others.run(keys[61], async () => assert.equal(await semaphore.tryAcquire(), null))
  assert.deepEqual(await semaphore.tryRun((permit) => permit.key), { ran: true, value: keys[61] })
}

test('a semaphore works if the server refuses the search, which it does not repeat', async (t) => {
  let searches = 0
  const proxy = await commandProxy(server.port, (command) => {
    if (command[1] !== FIND_FREE) return command
    searches++
    return ['EVAL', "return redis.error_reply('ERR script tried accessing undeclared key')", '0']
  })
  t.after(proxy.close)
  await using leases = await open(proxy.port)
  await assertWorks(leases, 'refused')
  assert.equal(searches, 1)
})

test('a semaphore works if an ACL allows its permits, but not their common prefix', async () => {
  const others = ['fence', 'born', 'wait', 'promotion', 'clients', 'line:*'].map((name) => `~holdfast:${name}`)
  const permits = ['~holdfast:lease:default:acl', '~holdfast:lease:default:acl#holdfast-permit-[0-9]*']
  await server.send('ACL', 'SETUSER', 'narrow', 'on', '>secret', '+@all', '&*', ...others, ...permits)
  await using leases = await open(server.port, 'narrow:secret@')
  await assertWorks(leases, 'acl')
  assert.match(JSON.stringify(await server.send('ACL', 'LOG')), /acl#holdfast-permit-"/)
})
