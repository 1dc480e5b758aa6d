/** What the parsers accept from other tools' conventions, and what their errors may quote. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseDuration } from '../../../src/connect/duration.js'
import { connect } from '../../../src/connect/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { redactText } from '../../../src/util/redact.js'

test('text that is not a URL is never quoted', async () => {
  for (const text of ['{"password":"S3CRET"}', 'redis-cli -h host -a S3CRET', 'S3CRET'])
    await assert.rejects(connect(text), ({ message }: Error) => /not a URL/.test(message) && !/S3CRET/.test(message))
})

test('a URL in place of a duration is masked', () => {
  assert.throws(() => parseDuration('--ttl', 'redis://u:S3 CRET@h'), /but got "redis:\/\/\*\*\*@h"$/)
})

test('redactText masks passwords and nothing else', () => {
  for (const [text, masked] of [
    ['got "redis://u:p@ss@h:1", not me@host', 'got "redis://***@h:1", not me@host'],
    ['--store=rediss+cluster://token@h', '--store=rediss+cluster://***@h'],
    ['redsi://u:a/b@h postgres://u:1/2@h', 'redsi://***@h postgres://***@h'],
    ["see 'mysql://h/db?password=a'b', or", "see 'mysql://h/db?password=***', or"],
    ['jdbc:mysql://h/db?password=x&ssl=true', 'jdbc:mysql://h/db?password=***&ssl=true'],
  ] as const)
    assert.equal(redactText(text), masked)
  for (const text of [
    'ssh://git@host',
    'http://h:3000/@me',
    'job:me@host',
    'write redis://user:password@host or redis://:password@host',
  ])
    assert.equal(redactText(text), text)
})

test('long input is refused, and errors stay short', () => {
  assert.throws(() => parseStoreUrl(`sqlite:${'a://'.repeat(40_000)}`), /160007 characters, but the limit is 65536$/)
  assert.throws(() => parseDuration('--ttl', '1'.repeat(1e7)), /at most 256 characters, but has 10000000$/)
  const long = 'x'.repeat(60_000)
  for (const url of [`${long}:`, `redis://h?${long}=1`, `redis://h?tls=${long}`, `sqlite:${'a://'.repeat(15_000)}`])
    assert.throws(
      () => parseStoreUrl(url),
      ({ message }: Error) => message.length < 1_000,
    )
  assert.equal(parseStoreUrl(`postgres://u:${long}@h/db`).kind, 'postgres')
})

test('parameter values may be in upper case', () => {
  for (const url of ['postgres://h/db?locks=TABLE', 'mysql://h/db?locks=Table', 'redis://h?trust-restart=TRUE'])
    assert.deepEqual(parseStoreUrl(url), parseStoreUrl(url.toLowerCase()))
  assert.deepEqual(parseStoreUrl('redis://h?hash-tag=NO'), parseStoreUrl('redis://h?hash-tag=no'))
  assert.throws(() => parseStoreUrl('postgres://h/db?locks=TABLE&fencing=none'), /applies only to session locks/)
})

test('a URL object selects the same store as its text', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-url-'))
  const url = `sqlite://${join(directory, 'é b.db')}`
  const [fromObject, fromText] = [await connect(new URL(url)), await connect(url)]
  t.after(async () => {
    await Promise.all([fromObject.close(), fromText.close()])
    rmSync(directory, { recursive: true })
  })
  assert.equal(await fromObject.run('k', async () => (await fromText.inspect('k'))?.state), 'held')
})
