/** A job's record that holds another program's data affects only that job. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { redisServer } from '../../support/servers/redis.js'

const server = await redisServer()
after(() => server.end())
const url = `${server.url()}?trust-restart=yes`
const DAMAGE = { empty: ['SET', ''], text: ['SET', 'foreign'], value: ['SET', 'hr1 =x'], hash: ['HSET', 'field', '1'] }
const SUFFIXES = ['', '#holdfast-history', '#holdfast-control']
const DAMAGED = { code: 'ERR_LEASE_BAD_RECORD', message: /damaged/ }

test('only the job with a foreign record is unreadable, and its slot does not repeat', async () => {
  const warnings: string[] = []
  await using leases = await connect(url, { ttlMs: 30_000, onWarning: ({ message }) => warnings.push(message) })
  await leases.once('intact', { slot: 'a' }, () => {})
  const keys: string[] = []
  for (const [name, [command, ...args]] of Object.entries(DAMAGE))
    for (const [index, suffix] of SUFFIXES.entries()) {
      const key = `${name}-${index}`
      keys.push(key)
      await leases.once(key, { slot: 'a' }, () => {})
      const stored = `holdfast:record:default:${key}${suffix}`
      await server.send('DEL', stored)
      await server.send(command, stored, ...args)
      await assert.rejects(leases.history(key), DAMAGED)
      const again = leases.once(key, { slot: 'a' }, () => assert.fail('the slot was repeated'))
      if (suffix === '') await assert.rejects(again, DAMAGED)
      else assert.equal((await again).ran, false)
    }

  const found = {}
  for await (const { key, state, problem, error } of leases.jobs('', { details: true })) {
    found[key] = problem ?? state
    if (problem) assert.match(error, /damaged/)
  }
  assert.deepEqual(found, { intact: 'ok', ...Object.fromEntries(keys.map((key) => [key, 'unreadable'])) })

  await server.send('SET', 'holdfast:record:default:#holdfast-replica-4', 'foreign')
  assert.deepEqual(await leases.replicas(), [])
  assert.match(warnings.join(), /list of replicas may be incomplete.*damaged/)
})
