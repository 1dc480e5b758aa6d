/** `objectGuard` on a bucket, through the real SDK, on a server that honours conditions (`test/support/servers/s3.ts`). */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import type { S3 } from '@aws-sdk/client-s3'
import { objectGuard, s3Objects } from '../../../src/fencing/index.js'
import { createLeases, LeaseLostError, StaleFenceError } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { races } from '../../support/fencing/object-races.js'
import { type S3Server, s3Client, s3Server } from '../../support/servers/s3.js'

const lease = (fence: bigint) => ({ key: 'job', fence })

describe('objectGuard', () => {
  let server: S3Server
  let client: S3
  before(async () => {
    server = await s3Server()
    client = s3Client(server.url)
  })
  after(async () => {
    client.destroy()
    await server.end()
  })

  const guardOf = (name: string, options = {}) => objectGuard(s3Objects(client, 'bucket'), name, options)
  const text = async (guard: ReturnType<typeof guardOf>) => {
    const body = await guard.read()
    return body && Buffer.from(body).toString()
  }
  const names = (name: string) => [...server.objects.keys()].filter((key) => key.startsWith(`/bucket/${name}`)).sort()

  test('reads what was written last; old contents go', async () => {
    const guard = guardOf('report')
    assert.equal(await guard.read(), null)
    await guard.write(lease(1n), 'first')
    await guard.write(lease(2n), 'second')
    await assert.rejects(guard.write(lease(1n), 'late'), StaleFenceError)
    assert.equal(await text(guard), 'second')
    assert.equal(names('report').length, 2)
  })

  test('the same content again is a change too: a later holder that only raised the fence is noticed', async () => {
    const guard = guardOf('same')
    await guard.write(lease(1n), 'same')
    await guard.advance(lease(2n))
    await assert.rejects(guard.write(lease(1n), 'same'), StaleFenceError)
  })

  test('a write whose answer was lost, and that the SDK sends again, counts once and is no refusal', async () => {
    const guard = guardOf('lost')
    await guard.write(lease(1n), 'first')
    server.loseAnswers(1)
    await guard.write(lease(1n), 'second')
    assert.equal(await text(guard), 'second')
    const before = server.counts.failed
    // The content itself goes up first; then what names it.
    const write = guard.write(lease(1n), 'third')
    server.loseAnswers(2)
    await write
    assert.ok(server.counts.failed > before, 'nothing was sent again')
    assert.equal(await text(guard), 'third')
  })

  test('an object uploaded in parts is published under its own name', async () => {
    const guard = guardOf('large')
    await guard.write(lease(2n), 'small')
    const at = { Bucket: 'bucket', Key: 'uploads/1' }
    const { UploadId } = await client.createMultipartUpload(at)
    const Parts = []
    for (const [index, Body] of ['one ', 'two'].entries()) {
      const { ETag } = await client.uploadPart({ ...at, UploadId, PartNumber: index + 1, Body })
      Parts.push({ ETag, PartNumber: index + 1 })
    }
    await client.completeMultipartUpload({ ...at, UploadId, MultipartUpload: { Parts } })
    await assert.rejects(guard.publish(lease(1n), 'uploads/1'), StaleFenceError)
    assert.equal(await text(guard), 'small')
    await guard.publish(lease(2n), 'uploads/1')
    assert.equal(await text(guard), 'one two')
    await guard.write(lease(2n), 'small again')
    assert.ok(server.objects.has('/bucket/uploads/1'), 'what the user has uploaded is left to the user')
  })

  test('by owner: who has not advanced last is refused', async () => {
    const leases = createLeases(memoryStore())
    const guard = guardOf('owned', { by: 'owner' })
    const first = await leases.acquire('job')
    await guard.advance(first)
    await guard.write(first, 'first')
    await leases.revoke('job', { force: true })
    const second = await leases.acquire('job')
    await guard.advance(second)
    await assert.rejects(guard.write(first, 'late'), LeaseLostError)
    await guard.write(second, 'second')
    assert.equal(await text(guard), 'second')
    assert.ok(![...server.objects.values()].some((body) => body.includes(first.owner) || body.includes(second.owner)))
    // The limit that is said: an old one that advances late takes it over.
    await guard.advance(first)
    await guard.write(first, 'very late')
    await assert.rejects(guard.advance(lease(1n)), TypeError)
    await Promise.all([first.release(), second.release()])
    await leases.close()
  })

  test('what is no state of ours is told, and left alone; so is a client without methods, and a bucket that is not there', async () => {
    await client.putObject({ Bucket: 'bucket', Key: 'foreign', Body: 'hello' })
    await assert.rejects(guardOf('foreign').write(lease(1n), 'x'), /was not written by objectGuard/)
    assert.equal(`${server.objects.get('/bucket/foreign')}`, 'hello')
    assert.throws(() => s3Objects({ send() {} } as never, 'bucket'), /not an S3Client/)
  })

  // A thousand: `npm run soak -- object-races`.
  test('two processes race for 50 objects: one winner each, also where some are told to come again', async (t) => {
    server.conflict(5)
    const { wins, wrong } = await races(server, 50)
    const { conflicts, failed } = server.counts
    t.diagnostic(`won ${wins.join(' and ')}; ${failed} answers 412, ${conflicts} answers 409`)
    assert.equal(wrong, 0)
    assert.ok(conflicts > 0 && failed > 0, 'there was no race')
  })
})
