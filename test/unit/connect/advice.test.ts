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

test('the advice on a socket keeps the user, the database and the kind of lock', () => {
  for (const [url, meant] of Object.entries({
    'postgres://app@//run/postgresql/shop?locks=table': 'postgres://app@/shop?locks=table&host=/run/postgresql',
    'postgres://app:secret@//cloudsql/p:r:i/shop': 'postgres://app:secret@/shop?host=/cloudsql/p:r:i',
    'postgres:///var/run/postgresql/shop': 'postgres:///shop?host=/var/run/postgresql',
    'postgres:///run/postgresql/shop/': 'postgres:///shop?host=/run/postgresql',
    'postgres:///run/postgresql:5433/shop': 'postgres:///shop?host=/run/postgresql&port=5433',
    'postgres:///tmp/.s.PGSQL.5433/shop': 'postgres:///shop?host=/tmp&port=5433',
    'postgres:////tmp/.s.PGSQL.5433/shop': 'postgres:///shop?host=/tmp&port=5433',
    'postgres://app@%2Ftmp:5433/shop?locks=table': 'postgres://app@/shop?host=/tmp&port=5433&locks=table',
    'mysql://app:secret@//cloudsql/p:r:i/shop': 'mysql://app:secret@/shop?socket=/cloudsql/p:r:i',
    'mysql://app@localhost/tmp/mysql.sock/shop': 'mysql://app@/shop?socket=/tmp/mysql.sock',
  })) {
    const [, from = '', to = ''] = /replace "(.*)" with "(.*)"/.exec(refusalOf(url)) ?? []
    assert.deepEqual(parseStoreUrl(url.replace(from, to)), parseStoreUrl(meant))
  }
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
    'etcd+https://h': 'etcds',
    'tls://h:6379': 'rediss',
    'zk://h1,h2/app': 'zookeeper',
    'pgsql://h/shop': 'postgres',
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

test('other connection strings get advice for their own form', () => {
  for (const [text, advice] of [
    ["psql 'postgresql://app:secret@h/db'", /only the URL/],
    ['redis-cli --tls -u redis://default:secret@h', /only the URL.*rediss:/],
    ['host=h dbname=db password=secret', /scheme:\/\/user:password@host/],
    ['h.example:6380,password=secret,ssl=True', /scheme:\/\/user:password@host.*rediss/],
    ['app:secret@tcp(h:3306)/db', /remove tcp\(.*keep the rest/],
    ['pg://app:secret@h/db?locks=table', /write postgres:\/\/ /],
    ['redis://:secret@%2Frun%2Fredis.sock/2', /:password@\/run.*db=/],
    ['postgres:///db?unix_sock=/tmp/.s.PGSQL.5433', /parameter port/],
    ['//app:secret@h/db', /scheme:\/\/user:password@host/],
    ['10.0.0.1', /scheme:\/\/user:password@host/],
    ['mssql://app:secret@h/db', /no store for that database/],
    ['redis://$HOST:6379', /not expanded/],
    ['rediss://:secret@h/0#insecure', /tls-verify=no/],
    ['mongodb://%2Ftmp%2Fmongodb.sock/db', /socket is not supported/],
    ['sqlite:a.db?mode=rwc', /remove the \? and what follows/],
  ] as const)
    assert.match(refusalOf(text), advice)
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
