/** Tests of the ZooKeeper store that need no server. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Clock } from '../../../src/runtime/environment.js'
import { Admin } from '../../../src/stores/zookeeper/admin.js'
import { SessionLifetime } from '../../../src/stores/zookeeper/client/client.js'
import { FrameDecoder, frame, int, MalformedError, Reader, text } from '../../../src/stores/zookeeper/client/codec.js'
import { nextXid } from '../../../src/stores/zookeeper/client/connection.js'
import { decode, encode } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'

describe('ZooKeeper: frames', () => {
  test('reassembles messages from chunks of any size', () => {
    const messages = ['', 'a', 'b'.repeat(70_000), 'c'].map((each) => Buffer.from(each))
    const bytes = Buffer.concat(messages.map((message) => frame(message)))
    for (const size of [1, 3, 4, 5, 4_096, bytes.length]) {
      const frames = new FrameDecoder()
      const got: Buffer[] = []
      for (let at = 0; at < bytes.length; at += size) got.push(...frames.push(bytes.subarray(at, at + size)))
      assert.deepEqual(got.map(String), messages.map(String), `in pieces of ${size}`)
    }
  })

  test('rejects an invalid frame length', () => {
    for (const length of [-1, 2 ** 26 + 1, 2 ** 31 - 1])
      assert.throws(() => new FrameDecoder().push(int(length)), MalformedError, String(length))
  })

  test('rejects truncated fields and invalid field lengths', () => {
    assert.throws(() => new Reader(text('abc').subarray(0, 6)).text(), MalformedError)
    assert.throws(() => new Reader(int(-2)).buffer(), MalformedError)
    // The count must be rejected before an array of that size is allocated.
    assert.throws(() => new Reader(int(2 ** 31 - 1)).texts(), MalformedError)
    assert.throws(() => new Reader(int(2 ** 31 - 1)).lazyTexts(), MalformedError)
    assert.throws(() => new Reader(Buffer.concat([int(1), int(5)])).lazyTexts(), MalformedError)
    assert.equal(new Reader(int(-1)).text(), '')
  })
})

describe('ZooKeeper: guaranteed session lifetime', () => {
  const TIMEOUT_MS = 4_000

  test('starts at one timeout and is not extended by pings alone', () => {
    const lifetime = new SessionLifetime(TIMEOUT_MS, 1_000)
    for (let at = 1_000; at < 9_000; at += 300) lifetime.recordSend(at)
    assert.equal(lifetime.certainUntil, 5_000)
  })

  test('a commit confirms messages sent a quarter of the timeout earlier', () => {
    const lifetime = new SessionLifetime(TIMEOUT_MS, 0)
    for (let at = 0; at <= 3_000; at += 250) lifetime.recordSend(at)
    lifetime.recordCommit(3_000)
    // The last ping before 3,000 - 1,000 - 50.
    assert.equal(lifetime.certainUntil, 1_750 + TIMEOUT_MS)
    lifetime.recordCommit(2_000)
    assert.equal(lifetime.certainUntil, 1_750 + TIMEOUT_MS, 'the lifetime must not decrease')
  })

  test('a client that only reads forgets old send times, and keeps those that a commit can use', () => {
    const lifetime = new SessionLifetime(TIMEOUT_MS, 0)
    for (let at = 0; at <= 100_000; at += 100) lifetime.recordSend(at)
    lifetime.recordCommit(80_000)
    assert.equal(lifetime.certainUntil, TIMEOUT_MS, 'no time before that request is remembered')
    lifetime.recordCommit(100_000 - TIMEOUT_MS)
    assert.equal(lifetime.certainUntil, 94_900 + TIMEOUT_MS)
  })

  test('reconnecting discards the send times of the old connection', () => {
    const lifetime = new SessionLifetime(TIMEOUT_MS, 0)
    lifetime.recordSend(2_000)
    lifetime.recordResume(3_500)
    lifetime.recordCommit(3_400)
    assert.equal(lifetime.certainUntil, TIMEOUT_MS)
  })

  test('a lower timeout counts from its handshake, and a higher one does not undo it', () => {
    const lifetime = new SessionLifetime(15_000, 0)
    lifetime.recordResume(1_000)
    assert.deepEqual([lifetime.lowerTimeout(4_000), lifetime.certainUntil], [true, 5_000])
    lifetime.recordResume(2_000)
    assert.equal(lifetime.lowerTimeout(15_000), false)
    lifetime.recordCommit(2_100)
    assert.equal(lifetime.certainUntil, 6_000)
  })

  test('a handshake counts only once a later request on its connection has committed', () => {
    const lifetime = new SessionLifetime(TIMEOUT_MS, 0)
    lifetime.recordResume(2_500)
    lifetime.recordResume(3_500)
    assert.equal(lifetime.certainUntil, TIMEOUT_MS)
    lifetime.recordCommit(3_000)
    assert.equal(lifetime.certainUntil, TIMEOUT_MS)
    lifetime.recordCommit(3_600)
    assert.equal(lifetime.certainUntil, 3_500 + TIMEOUT_MS)
  })
})

test('ZooKeeper: name encoding is reversible and yields valid path segments', () => {
  const names = [
    '',
    '.',
    '..',
    '...',
    'a.b',
    '%',
    '%2E',
    '/',
    'a/b',
    '\u0000',
    '\u007f',
    '\ufeff',
    '🔒',
    "!'()*~",
    'zookeeper',
  ]
  const encoded = names.map(encode)
  assert.deepEqual(encoded.map(decode), names)
  assert.equal(new Set(encoded).size, names.length)
  for (const each of encoded) assert.match(each, /^(?!\.+$)[\w.%-]+$/)
  for (const foreign of ['a b', '%zz', '%2e', '%61']) assert.equal(decode(foreign), null)
})

test('ZooKeeper: invalid options are reported without the password', () => {
  const refused = (options: object, expected: RegExp) =>
    assert.throws(
      () => zookeeperStore(options as Parameters<typeof zookeeperStore>[0]),
      ({ message }: Error) => {
        assert.match(message, expected)
        assert.doesNotMatch(message, /secret|\n/)
        return true
      },
    )
  refused({}, /servers must be a string/)
  refused({ servers: 'h', port: 1 }, /unknown option "port"/)
  refused({ servers: 'h1,,h2' }, /servers must be 'host:port,host:port\/chroot'/)
  refused({ servers: 'zookeeper://user:secret@h' }, /servers/)
  refused({ servers: 'h:0' }, /"h:0"/)
  for (const chroot of ['/../x', '//', '/a//b', '/zookeeper', '/a\u0000'])
    refused({ servers: `h${chroot}` }, /not a valid chroot/)
  refused({ servers: 'h', sessionTimeoutMs: 10 }, /sessionTimeoutMs must be .* between 100 and/)
  refused({ servers: 'h', auth: { user: 'a:b', password: 'secret' } }, /must not contain a colon/)
  refused({ servers: 'h', auth: { user: 'a' } }, /auth.password must be a string/)
  refused({ servers: 'h', auth: { username: 'a:b', password: 'secret' } }, /auth.username must not contain a colon/)
  refused({ servers: 'h', auth: { username: 'a', user: 'a', password: 'secret' } }, /both username and user/)
  refused({ servers: 'h', tls: 'yes' }, /tls must be true or false/)
  assert.equal(
    zookeeperStore({ servers: '[::1]:1, h/a/b/', auth: { user: 'u', password: 'secret' } }).location,
    'zookeeper at [::1]:1,h:2181/a/b',
  )
})

test('ZooKeeper: request IDs wrap around before they overflow', () => {
  assert.throws(() => int(2 ** 31), RangeError)
  assert.deepEqual([0, 1, 2 ** 31 - 2, 2 ** 31 - 1].map(nextXid), [1, 2, 2 ** 31 - 1, 1])
})

test('ZooKeeper: inspect and revoke back off and give up if the first node keeps disappearing', async () => {
  const pauses: number[] = []
  const clock: Clock = {
    now: () => 0,
    wall: () => 0,
    timer(ms, callback) {
      pauses.push(ms)
      queueMicrotask(callback)
      return { cancel() {} }
    },
  }
  let reads = 0
  const tree = {
    parentPath: () => '/k',
    readQueue: async () => (++reads > 1_000 ? assert.fail('the retries have no bound') : ['gone']),
    node: async () => null,
    delete: async () => false,
  }
  const admin = new Admin(null as never, tree as never, null as never, clock)
  const key = { namespace: 'default', name: 'k' }
  await assert.rejects(admin.inspect(key), /each of 50 attempts/)
  assert.deepEqual(pauses.slice(0, 6), [4, 8, 16, 32, 50, 50])
  for (const force of [false, true]) await assert.rejects(admin.revoke(key, force), /each of 50 attempts/)
})
