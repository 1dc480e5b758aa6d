/** Slots and buckets: a contract with the server, and between releases. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { BUCKET_SLOTS, BUCKETS, bucketOf, crc16, SLOTS, TAGS } from '../../../src/stores/redis/cluster/slots.js'
import { freePort } from '../../support/servers/launched.js'
import { redisServer } from '../../support/servers/redis.js'

describe('slots', () => {
  test('CRC-16/XMODEM, and the slot of each bucket as a real server counts it', async () => {
    assert.equal(crc16('123456789'), 0x31c3)
    const server = await redisServer({ args: ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`] })
    try {
      const wire = await server.connection()
      for (const [bucket, tag] of TAGS.entries())
        assert.equal(await wire.send('CLUSTER', 'KEYSLOT', `holdfast:{${tag}}:lease:a:b`), BUCKET_SLOTS[bucket])
      for (const text of ['größe', '💥']) assert.equal(await wire.send('CLUSTER', 'KEYSLOT', text), crc16(text) % SLOTS)
      wire.close()
    } finally {
      await server.end()
    }
  })

  test('each bucket has its slot in its own one of 64 equal ranges, and names spread over all', () => {
    assert.equal(TAGS.length, BUCKETS)
    BUCKET_SLOTS.forEach((slot, bucket) => {
      assert.equal(Math.floor(slot / (SLOTS / BUCKETS)), bucket)
    })
    const counts = new Array(BUCKETS).fill(0)
    for (let i = 0; i < 6_400; i++) counts[bucketOf({ namespace: 'default', name: `job-${i}` })]++
    assert.ok(Math.min(...counts) > 50 && Math.max(...counts) < 170, `${counts}`)
  })

  test('they are what they were: other releases meet at the same keys', () => {
    assert.equal(TAGS.slice(0, 8).join(), '10,18,113,342,29,21,3,122')
    assert.equal(TAGS.slice(-4).join(), '53,143,48,40')
    assert.deepEqual(
      ['report', 'a:b', 'größe'].map((name) => bucketOf({ namespace: 'default', name })),
      [45, 23, 45],
    )
  })
})
