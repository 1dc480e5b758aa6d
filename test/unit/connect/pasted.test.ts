import assert from 'node:assert/strict'
import { resolve } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { connect } from '../../../src/connect/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { splitUrlList } from '../../../src/connect/url-list.js'
import { fuzzDurations, fuzzUrls } from '../../support/connect/fuzz.js'

const here = encodeURIComponent(resolve('x'))

for (const [pasted, canonical] of [
  [' "redis://h"\r\n', 'redis://h'],
  ['sqlite:a.db\r', 'sqlite:a.db'],
  ['sqlite:a.db ', 'sqlite:a.db%20'],
  ['redis://h?prefix=a ', 'redis://h?prefix=a%20'],
  ['redis://h?db=2&maxRetriesPerRequest=3', 'redis://h/2'],
  ['redis://h?ssl=true&ssl_cert_reqs=none', 'rediss://h?tls-verify=no'],
  ['redis:///run/r.sock', 'redis://?socket=/run/r.sock'],
  ['postgres://h/d?schema=x&pgbouncer=true&connection_limit=1&target_session_attrs=read-write', 'postgres://h/d'],
  ['postgres://h/d?connect_timeout=9', 'postgres://h/d?connect-timeout=9s'],
  ['postgres://h/d?channel_binding=require', 'postgres://h/d?channel_binding=require&sslmode=verify-full'],
  ['postgres:///d?host=./x&sslrootcert=x', `postgres:///d?host=${here}&sslrootcert=${here}`],
  ['postgres://h/d?ssl=false', 'postgres://h/d?sslmode=disable'],
  ['postgres://h/d?sslmode=disable&sslrootcert=x&sslcert=y&sslkey=z', 'postgres://h/d?sslmode=disable'],
  ['postgres://h/d?ssl=Off', 'postgres://h/d?sslmode=disable'],
  ['postgres://h/d?ssl=require', 'postgres://h/d?sslmode=require'],
  ['postgres://h/d?ssl=TRUE', 'postgres://h/d?sslmode=verify-full'],
  ['postgres://h/d?ssl={"rejectUnauthorized":false}', 'postgres://h/d?sslmode=no-verify'],
  ['mysql://h/d?ssl-mode=REQUIRED&charset=latin1', 'mysql://h/d?ssl=encrypt'],
  ['mysql://h/d?sslaccept=strict', 'mysql://h/d?ssl=verify'],
  ['mysql://h/d?ssl={"rejectUnauthorized":true}', 'mysql://h/d?ssl=verify'],
  ['mysql:///d?socketPath=x&ssl-ca=x', `mysql:///d?socket=${here}&ssl-ca=${here}`],
  ['zookeeper://h?ca=x&session-timeout=30sec', `zookeeper://h?ca=${here}&max-ttl=30s`],
] as const) {
  test(`accepts ${JSON.stringify(pasted)}`, () => assert.deepEqual(parseStoreUrl(pasted), parseStoreUrl(canonical)))
}

for (const [text, cause] of [
  ['redis://:a b@h', /space in a password or path as %20/],
  ['mysql://a/d, mysql://b/d, mysql://c/d', /commas between/],
  ['"redis://h', /must begin with a scheme/],
  ['etcd://http://h', /several URLs/],
  ['file:a.db', /unknown store URL scheme "file"/],
  ['jdbc:mysql://h/d', /unknown store URL scheme "jdbc"/],
  ['redis://h?maxTtlMs=1', /did you mean max-ttl/],
  ['redis://h:6379&trust-restart=yes', /write \? instead of &/],
  ['redis://h/0&trust-restart=yes', /write \? instead of &/],
  ['postgres://u:p@h:5432&locks=table', /write \? instead of &/],
  ['redis://:a&b=c@h/shop', /must be a database number/],
  ['redis://h/1?db=2', /different databases/],
  ['redis://h?tls-verify=no', /requires TLS/],
  ['rediss://h?tls=no', /scheme enables TLS/],
  ['rediss://h?ca=x&tls-verify=no', /would ignore ca/],
  ['postgres://h?lock=table', /did you mean locks/],
  ['postgres://h?locks=table&pooler=session', /only to session locks/],
  ['postgres://h?sslaccept=strict', /sslmode=verify-full/],
  ['postgres://h?ssl=maybe', /ssl must be true or false/],
  ['postgres://h?ssl=false&channel_binding=require', /needs TLS/],
  ['postgres://h?ssl=0&channel_binding=require', /needs TLS/],
  ['postgres://h?ssl=maybe&sslmode=require', /ssl must be true or false/],
  ['postgres://h?sslmode=disabled', /sslmode must be one of disable, /],
  ['postgres://h?ssl=true&sslmode=disable', /ssl and sslmode=disable contradict/],
  ['postgres://h?ssl=false&sslmode=require', /ssl and sslmode=require contradict/],
  ['postgres://h?ssl=verify-full&sslmode=no-verify', /ssl and sslmode=no-verify contradict/],
  ['postgres://h?ssl=false&sslrootcert=x', /ssl=false and sslrootcert contradict/],
  ['postgres://h?sslmode=disable&sslrootcert=system', /contradict/],
  ['postgres:///d?host=a,b', /only one host/],
  ['postgres:///d?host=a,b&port=5432,5433', /only one host/],
  ['postgres:///d?host=/run/a,/run/b', /only one host/],
  ['mysql://h/d?ssl=verify&ssl-mode=DISABLED', /contradict/],
  ['mysql://h/d?requireSSL=true', /requireSSL is not supported/],
  ['mysql://h/d?enabledTLSProtocols=TLSv1.3', /unknown parameter/],
] as const) {
  test(`names the fault in ${text}`, () => assert.throws(() => splitUrlList(text).map(parseStoreUrl), cause))
}

test('the TLS settings that providers and frameworks put in a PostgreSQL URL are accepted', () => {
  for (const query of [
    'sslmode=require&channel_binding=require',
    'sslmode=require&supa=base-pooler.x',
    'sslmode=require&pgbouncer=true&connect_timeout=15',
    'sslmode=prefer&schema=public&connection_limit=5',
    'sslmode=verify-full&sslrootcert=system&sslnegotiation=direct',
    'ssl=true',
    'ssl=true&sslmode=require',
    'ssl=true&sslmode=no-verify',
    'ssl=true&sslmode=verify-full&sslrootcert=root.crt',
    'ssl=false&sslmode=disable',
    'sslmode=disable&sslcert=&sslkey=&sslrootcert=',
    'host=/cloudsql/project:region:a,b&sslmode=disable',
  ])
    assert.equal(parseStoreUrl(`postgresql://u:p@h/d?${query}`).kind, 'postgres', query)
})

test('quotes may surround a list or each URL', () => {
  for (const text of ['"redis://a redis://b"', '"redis://a" "redis://b"'])
    assert.deepEqual(splitUrlList(text).map(parseStoreUrl), ['redis://a', 'redis://b'].map(parseStoreUrl))
})

test('connect rejects bad arguments with a TypeError that has no password', async () => {
  for (const url of [undefined, null, '', ' ', [], [undefined], 'refuse:', { password: 'zqzq' }, 'postgres://u:zqzq@'])
    await assert.rejects(
      connect(url as never),
      (error) => error instanceof TypeError && !inspect(error).includes('zqzq'),
    )
  await assert.rejects(connect('redis://h', { maxTtlMs: 1 } as never), /set max-ttl=1ms in the URL/)
  await assert.rejects(connect(['redis://a', 'redis://b']), /allowFewer/)
})

test('quorum members are told apart by their socket, host and port parameters', async () => {
  for (const start of [
    'postgres:///d?locks=table&host=/s',
    'postgres://h/d?locks=session&port=',
    'mysql:///d?locks=table&socket=/s',
    'unix:///s',
  ]) {
    await (await connect([1, 2, 3].map((each) => start + each))).close()
    await assert.rejects(connect([1, 2, 1].map((each) => start + each)), /given twice/)
  }
})

test('random URLs round-trip or are rejected, and never show their password', () =>
  assert.ok(fuzzUrls(1, 3_000).accepted > 100))

test('random durations are exact or are rejected', () => fuzzDurations(1, 3_000))
