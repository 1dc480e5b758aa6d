import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KNOWN_SCHEMES, parseStoreUrl } from '../../../src/connect/store-url.js'
import { redactText, redactUrl } from '../../../src/util/redact.js'

function refusalOf(url: string): string {
  try {
    parseStoreUrl(url)
    return ''
  } catch (error) {
    return error.message
  }
}

test('no part of a password is shown if the @ before the host is encoded', () => {
  const passwords = ['secret', 'a@secret', ...[...'@/?#:,&'].map((sign) => `a@secret${sign}secret`)]
  const urls = KNOWN_SCHEMES.filter((scheme) => scheme !== 'sqlite').flatMap((scheme) =>
    passwords.flatMap((password) => ['', ':1/0'].map((end) => `${scheme}://user:${password}%40host${end}`)),
  )
  const shown = urls.flatMap((url) => [redactUrl(url), redactText(`see ${url} now`), refusalOf(url)])
  assert.deepEqual(
    shown.filter((text) => text.includes('secret')),
    [],
  )
  assert.equal(redactUrl('redis://user:a%40secret@host/0'), 'redis://***@host/0')
})

test('a password parameter that contains an encoded @ stays hidden', () => {
  for (const start of ['postgres://app@db/x?', 'postgres://db/x?', 'sqlserver://db;'])
    assert.doesNotMatch(redactText(`see ${start}password=secret%40secret now`), /secret/)
})
