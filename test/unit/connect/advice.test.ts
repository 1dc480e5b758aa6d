/** Takes the advice out of the refusal of a URL, and checks which store it selects. Nothing here connects. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { redactText } from '../../../src/util/redact.js'

function refusalOf(url: string): string {
  try {
    parseStoreUrl(url)
  } catch (error) {
    assert.doesNotMatch(String(error), /secret/)
    return redactText(String(error))
  }
  return assert.fail(`${url} was accepted`)
}

test('a socket in the host or the path is refused, with the parameter that it belongs in', () => {
  for (const url of [
    'postgres://app@//run/postgresql/shop?locks=table',
    'postgres://app:secret@//cloudsql/p:r:i/shop',
    'postgres:///var/run/postgresql/shop',
    'postgres:///run/postgresql/shop/',
    'postgres:///run/postgresql:5433/shop',
    'postgres:///tmp/.s.PGSQL.5433/shop',
    'postgres:////tmp/.s.PGSQL.5433/shop',
    'postgres://app@%2Ftmp:5433/shop?locks=table',
  ])
    assert.match(refusalOf(url), /Unix socket belongs in the parameter host/)
  for (const url of ['mysql://app:secret@//cloudsql/p:r:i/shop', 'mysql://app@localhost/tmp/mysql.sock/shop'])
    assert.match(refusalOf(url), /Unix socket belongs in the parameter socket/)
})

test('the advice on a socket quotes no password whose @ is missing or encoded', () => {
  for (const url of [
    'postgres://app:secret/run/postgresql/shop',
    'postgres://app:secret%40/cloudsql/p:r:i/shop',
    'mysql://app:secret%40localhost/tmp/mysql.sock/shop',
  ])
    assert.match(refusalOf(url), /URL \w+:\/\/\*\*\*:/)
})

test('a name that only resembles a mistake is accepted', () => {
  for (const url of [
    'postgres://h/team/shop',
    'postgres:///team/shop',
    'postgres:////a/b?host=h',
    'mysql://h/a.sock',
    'sqlite:a@tcp(b)',
    'redis://h?prefix=$(a)',
  ])
    assert.doesNotThrow(() => parseStoreUrl(url), url)
})

test('a suggested scheme keeps TLS and the topology', () => {
  for (const [url, meant] of Object.entries({
    'redis+sentinel://h/m?ca=/ca.pem': 'rediss+sentinel',
    'redis+cluster://h?tls-server-name=x': 'rediss+cluster',
    'rediss://h1,h2/m': 'rediss+sentinel',
  })) {
    const scheme = /(?:use|write|did you mean) ([a-z+]+)[:?]/.exec(refusalOf(url))?.[1]
    assert.equal(scheme, meant)
    parseStoreUrl(url.replace(/^[^:]+/, scheme))
  }
})

test("another driver's parameter works under the suggested name", () => {
  for (const url of [
    'postgres://h/db?ca=/a',
    'postgres:///db?socket=/tmp',
    'rediss://h?ssl_certfile=/a&key=/b',
    'rediss://h?cert=/a&ssl_keyfile=/b',
  ]) {
    const [, from = '', to = ''] = /parameter (\w+) is not supported; rename it to (\w+)/.exec(refusalOf(url)) ?? []
    assert.doesNotThrow(() => parseStoreUrl(url.replace(from, to)))
  }
})

test('other connection strings are refused with the valid schemes, and without their password', () => {
  for (const text of [
    "psql 'postgresql://app:secret@h/db'",
    'redis-cli --tls -u redis://default:secret@h',
    'DATABASE_URL="postgres://app:secret@h/db"',
    'host=h dbname=db password=secret',
    'h.example:6380,password=secret,ssl=True',
    'app:secret@tcp(h:3306)/db',
    'pg://app:secret@h/db',
    'etcd+https://h',
    '//app:secret@h/db',
    '10.0.0.1',
    'mssql://app:secret@h/db',
  ])
    assert.match(refusalOf(text), /scheme.* \(valid schemes: sqlite, redis, rediss, .*postgres, /)
})

test('a URL with a known scheme is refused with the part that is wrong', () => {
  for (const [text, fault] of [
    ['redis://:secret@%2Frun%2Fredis.sock/2', /must be host or host:port/],
    ['mongodb://%2Ftmp%2Fmongodb.sock/db', /must be host or host:port/],
    ['mysql://app:secret@tcp(h:3306)/db', /must be host or host:port/],
    ['redis://$HOST:6379', /must be host or host:port/],
    ['rediss://:secret@h/0#insecure', /expected scheme:/],
    ['redis+sentinel://h/0#master', /expected scheme:/],
    ['postgres:///db?unix_sock=/tmp/.s.PGSQL.5433', /parameter port/],
    ['sqlite:a.db?mode=rwc', /remove the \? and what follows/],
  ] as const)
    assert.match(refusalOf(text), fault)
})

test("the refusal of another MySQL driver's TLS parameter lists the values of ssl, and each of them works", () => {
  for (const parameter of [
    'verifyServerCertificate=false',
    'trustServerCertificate=true',
    'requireSSL=true',
    'ssl_verify_cert=false',
  ]) {
    const refusal = refusalOf(`mysql://app:secret@db/shop?useSSL=true&${parameter}`)
    assert.match(refusal, /replace it, and any useSSL/)
    const advised = refusal.match(/(?<= )ssl=[\w-]+/g).map((each) => parseStoreUrl(`mysql://db/shop?${each}`))
    assert.deepEqual(
      advised.map((store) => store.kind === 'mysql' && store.transport.ssl),
      ['verify', 'verify-ca', 'encrypt', 'false'],
    )
  }
})
