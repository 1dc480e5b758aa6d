/** The mapping of leases to slots must agree with Redis and with earlier releases. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { BUCKET_SLOTS, BUCKETS, bucketOf, crc16, SLOTS, TAGS } from '../../../src/stores/redis/cluster/slots.js'
import { redisServer } from '../../support/servers/redis.js'

describe('slots', () => {
  test('computed slots match CLUSTER KEYSLOT', async () => {
    assert.equal(crc16('123456789'), 0x31c3)
    const server = await redisServer({ args: ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`] })
    try {
      const connection = await server.connection()
      for (const [bucket, tag] of TAGS.entries())
        assert.equal(await connection.send('CLUSTER', 'KEYSLOT', `holdfast:{${tag}}:lease:a:b`), BUCKET_SLOTS[bucket])
      for (const text of ['größe', '💥'])
        assert.equal(await connection.send('CLUSTER', 'KEYSLOT', text), crc16(text) % SLOTS)
      connection.close()
    } finally {
      await server.end()
    }
  })

  test('buckets are spread evenly over slots, and names over buckets', () => {
    assert.equal(TAGS.length, BUCKETS)
    BUCKET_SLOTS.forEach((slot, bucket) => {
      assert.equal(Math.floor(slot / (SLOTS / BUCKETS)), bucket)
    })
    const counts = new Array(BUCKETS).fill(0)
    for (let i = 0; i < 6_400; i++) counts[bucketOf({ namespace: 'default', name: `job-${i}` })]++
    assert.ok(Math.min(...counts) > 50 && Math.max(...counts) < 170, `${counts}`)
  })

  test('hash tags and bucket assignments match the stored format', () => {
    assert.equal(TAGS.slice(0, 8).join(), '10,18,113,342,29,21,3,122')
    assert.equal(TAGS.slice(-4).join(), '53,143,48,40')
    assert.deepEqual(
      ['report', 'a:b', 'größe'].map((name) => bucketOf({ namespace: 'default', name })),
      [45, 23, 45],
    )
  })
})
