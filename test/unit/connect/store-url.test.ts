import assert from 'node:assert/strict'
import { homedir } from 'node:os'
import { resolve } from 'node:path'
import { describe, test } from 'node:test'
import { exitCodeOf } from '../../../src/cli/exit.js'
import { formatRedisUrl } from '../../../src/connect/redis-url.js'
import { sqliteAdapter } from '../../../src/connect/sqlite.js'
import { KNOWN_SCHEMES, type ParsedStoreUrl, parseStoreUrl } from '../../../src/connect/store-url.js'
import { redactUrl } from '../../../src/util/redact.js'

const host = (name: string, port: number) => ({ host: name, port })

describe('parses store URLs', () => {
  const cases: [string, ParsedStoreUrl][] = [
    [
      'mongodb://u:p%40@h1,h2:5/app?replicaSet=rs&holdfast-collection=locks',
      {
        kind: 'mongodb',
        srv: false,
        endpoints: [host('h1', 27017), host('h2', 5)],
        credentials: { username: 'u', password: 'p@' },
        database: 'app',
        parameters: { collection: 'locks' },
        driverParameters: { replicaSet: 'rs' },
      },
    ],
    [
      'mongodb+srv://h/app?max-clock-skew=2s',
      {
        kind: 'mongodb',
        srv: true,
        endpoints: [host('h', 27017)],
        credentials: null,
        database: 'app',
        parameters: { maxClockSkewMs: 2_000 },
        driverParameters: {},
      },
    ],
    [
      'dynamodb://Leases?region=eu-west-1&endpoint=http://127.0.0.1:8000',
      { kind: 'dynamodb', table: 'Leases', parameters: { region: 'eu-west-1', endpoint: 'http://127.0.0.1:8000' } },
    ],
    ['sqlite:/a/b.db', { kind: 'sqlite', path: '/a/b.db' }],
    ['sqlite:///a/b.db', { kind: 'sqlite', path: '/a/b.db' }],
    ['sqlite:b.db', { kind: 'sqlite', path: resolve('b.db') }],
    ['sqlite:~/b.db', { kind: 'sqlite', path: resolve(homedir(), 'b.db') }],
    ['sqlite:/a%20b%3F.db', { kind: 'sqlite', path: '/a b?.db' }],
    [
      'redis://h',
      { kind: 'redis', tls: false, endpoints: [host('h', 6379)], credentials: null, database: 0, parameters: {} },
    ],
    [
      'redis://h?max-ttl=1m30s&prefix=my%20app&allow-eviction=yes',
      {
        kind: 'redis',
        tls: false,
        endpoints: [host('h', 6379)],
        credentials: null,
        database: 0,
        parameters: { maxTtlMs: 90_000, prefix: 'my app', allowEviction: true },
      },
    ],
    [
      'rediss://name@[::1]?ca=/a%20b/ca.pem&cert=c.pem&key=~/k.pem',
      {
        kind: 'redis',
        tls: true,
        endpoints: [host('::1', 6379)],
        credentials: { username: 'name', password: '' },
        database: 0,
        parameters: { ca: '/a b/ca.pem', cert: resolve('c.pem'), key: resolve(homedir(), 'k.pem') },
      },
    ],
    [
      'rediss://u:p%40w@h:7000/3',
      {
        kind: 'redis',
        tls: true,
        endpoints: [host('h', 7000)],
        credentials: { username: 'u', password: 'p@w' },
        database: 3,
        parameters: {},
      },
    ],
    [
      'redis+sentinel://:pw@h1,h2:5/main',
      {
        kind: 'redis-sentinel',
        tls: false,
        endpoints: [host('h1', 26379), host('h2', 5)],
        credentials: { username: '', password: 'pw' },
        master: 'main',
        database: 0,
        parameters: {},
      },
    ],
    [
      'rediss+sentinel://u:p%40@h1,[::1]:5/my%20main/3' +
        '?wait-replicas=2&sentinel-user=s&sentinel-password-file=/run/pw&ca=/ca.pem',
      {
        kind: 'redis-sentinel',
        tls: true,
        endpoints: [host('h1', 26379), host('::1', 5)],
        credentials: { username: 'u', password: 'p@' },
        master: 'my main',
        database: 3,
        parameters: { waitReplicas: 2, sentinelUser: 's', sentinelPasswordFile: '/run/pw', ca: '/ca.pem' },
      },
    ],
    [
      'rediss+cluster://u:p@h1?ca=/ca.pem',
      {
        kind: 'redis-cluster',
        endpoints: [host('h1', 6379)],
        credentials: { username: 'u', password: 'p' },
        tls: true,
        database: 0,
        parameters: { ca: '/ca.pem' },
      },
    ],
    [
      'redis+cluster://h1,[::1]:7',
      {
        kind: 'redis-cluster',
        endpoints: [host('h1', 6379), host('::1', 7)],
        credentials: null,
        tls: false,
        database: 0,
        parameters: {},
      },
    ],
    [
      'postgres://u:p@h/db?sslmode=require',
      {
        kind: 'postgres',
        url: 'postgres://u:p@h/db?sslmode=require',
        database: 'db',
        endpoints: [host('h', 5432)],
        credentials: { username: 'u', password: 'p' },
        parameters: {},
      },
    ],
    [
      'postgresql:///db?host=/run/postgresql',
      {
        kind: 'postgres',
        url: 'postgresql:///db?host=/run/postgresql',
        database: 'db',
        endpoints: [],
        credentials: null,
        parameters: {},
      },
    ],
    [
      'postgres://h?max-ttl=1m&sslmode=require&pooler=session&fencing=none',
      {
        kind: 'postgres',
        url: 'postgres://h?sslmode=require',
        database: '',
        endpoints: [host('h', 5432)],
        credentials: null,
        parameters: { maxTtlMs: 60_000, pooler: 'session', fencing: 'none' },
      },
    ],
    [
      'mariadb://h/db',
      {
        kind: 'mysql',
        endpoints: [host('h', 3306)],
        credentials: null,
        database: 'db',
        parameters: {},
        transport: {},
      },
    ],
    [
      'mysql://h/db',
      { kind: 'mysql', database: 'db', endpoints: [host('h', 3306)], credentials: null, parameters: {}, transport: {} },
    ],
    [
      'etcd://h1,h2,h3',
      {
        kind: 'etcd',
        tls: false,
        endpoints: ['h1', 'h2', 'h3'].map((h) => host(h, 2379)),
        credentials: null,
        parameters: {},
      },
    ],
    ['etcds://h1:1', { kind: 'etcd', tls: true, endpoints: [host('h1', 1)], credentials: null, parameters: {} }],
    [
      'etcds://h1?prefix=a&ca=/ca.pem',
      {
        kind: 'etcd',
        tls: true,
        endpoints: [host('h1', 2379)],
        credentials: null,
        parameters: { prefix: 'a', ca: '/ca.pem' },
      },
    ],
    [
      'zookeeper://h1,h2/a/b',
      {
        kind: 'zookeeper',
        endpoints: [host('h1', 2181), host('h2', 2181)],
        credentials: null,
        chroot: '/a/b',
        parameters: {},
      },
    ],
    ['kubernetes://jobs', { kind: 'kubernetes', namespace: 'jobs', parameters: {} }],
    ['valkey://h', parseStoreUrl('redis://h')],
    ['valkeys://h', parseStoreUrl('rediss://h')],
    ['unix:///r.sock', parseStoreUrl('redis://?socket=/r.sock')],
    ['redis+unix://:p@/r.sock?db=2', parseStoreUrl('redis://:p@/2?socket=/r.sock')],
    ['refuse:', { kind: 'refuse' }],
  ]
  for (const [url, description] of cases) test(url, () => assert.deepEqual(parseStoreUrl(url), description))

  test('every scheme is covered above', () => {
    const covered = new Set(cases.map(([url]) => url.slice(0, url.indexOf(':'))))
    assert.deepEqual(
      KNOWN_SCHEMES.filter((scheme) => !covered.has(scheme)),
      [],
    )
  })
})

describe('rejects invalid URLs with exit code 64 and hides the password', () => {
  const cases: [string, RegExp][] = [
    ['', /is not a URL: it is empty/],
    ['leases.db', /is not a URL.*valid schemes: sqlite/],
    ['secret@h:6379', /is not a URL/],
    ['redsi://secret@h', /unknown store URL scheme "redsi" \(valid schemes: sqlite, redis,/],
    ['constructor://h', /unknown store URL scheme "constructor"/],
    ['http://secret@h', /valid schemes: sqlite, redis,/],
    ['sqlite:', /missing file name/],
    ['sqlite://host/x', /has no host/],
    ['sqlite::memory:', /in-memory database/],
    ['sqlite:/a?mode=ro', /takes no parameters/],
    ['sqlite:/a%zz', /two hex digits/],
    ['sqlite:/a%00b', /NUL/],
    ['redis://', /missing host/],
    ['redis://h1,h2', /only one host.*redis\+sentinel:.*redis\+cluster:.*independent servers.*quorum.*array/],
    ['redis://:secret@h/x', /database number/],
    ['redis://:secret@h:0', /port must be between/],
    ['redis://:secret@h:99999', /port must be between/],
    ['redis://:sec/ret@h', /write @ as %40/],
    ['redis://:sec@secret@h', /write @ as %40/],
    ['redis://:sec#secret@h', /write @ as %40/],
    ['redis://:secret%zz@h', /two hex digits/],
    ['redis://:secret@-h-', /must be host or host:port/],
    ['redis://secret:secret', /must be host or host:port/],
    ['postgres://u:sec/ret@h/db', /write @ as %40/],
    ['postgres://h/db?password=sec@ret', /write @ as %40/],
    ['postgres://u:secret@h1,h2/db', /only one host/],
    ['postgres://u:secret@h/db?pooler=transaction', /pooler must be session, but got "transaction"/],
    ['postgres://u:secret@h/db?fencing=no', /fencing must be none or omitted/],
    ['postgres://u:secret@h/db?maxttl=5m', /unknown parameter "maxttl"; did you mean max-ttl\?/],
    ['postgres://h/db?password=secret', /user and password before the host: postgres:/],
    ['redis://h?password=secret', /user and password before the host/],
    [
      'redis://:secret@h?ttl=5m',
      /"ttl"; .*remove it \(valid parameters: max-ttl, prefix, allow-eviction, wait-replicas, /,
    ],
    ['redis://:secret@h?maxttl=5m', /unknown parameter "maxttl"; did you mean max-ttl\?/],
    ['redis://:secret@h?constructor=5m', /unknown parameter "constructor"/],
    [
      'redis://:secret@h?max-ttl=5',
      /max-ttl in the store URL must be a duration .*\(for seconds write 5s, for milliseconds 5ms\)/,
    ],
    ['redis://:secret@h?max-ttl=', /max-ttl in the store URL must be a duration/],
    ['redis://:secret@h?max-ttl=5s&max-ttl=6s', /"max-ttl" is given twice/],
    ['redis://:secret@h?prefix=', /prefix must not be empty/],
    ['redis://:secret@h?allow-eviction=1', /allow-eviction must be yes or no, but got "1"/],
    ['redis://:secret@h?ca=/x', /ca requires TLS; use rediss:/],
    ['rediss://:secret@h?ca=', /ca must be the path of a PEM file/],
    ['rediss://:secret@h?cert=/x', /requires both cert=/],
    ['rediss://:secret@h?key=/x', /requires both cert=/],
    ['etcd://:secret@h?x=1', /unknown parameter "x".*\(valid parameters: prefix, ca, cert, key, tls-verify\)/],
    ['etcd://:secret@h?ca=/x', /ca requires TLS; use etcds:/],
    ['etcds://:secret@h?cert=/x', /requires both cert/],
    ['redis://:secret@h?wait-replicas=11', /wait-replicas must be a whole number from 0 to 10, but got "11"/],
    ['redis://:secret@h?sentinel-user=x', /Sentinel credentials require/],
    ['redis+sentinel://:secret@h', /master name/],
    ['redis+sentinel://:secret@h1,h2/', /master name/],
    ['redis+sentinel://:secret@h1,h2/m/x', /master name/],
    ['redis+sentinel://:secret@h1,secret:pw@h2/m', /write @ as %40/],
    ['redis+sentinel://:secret@h1,-/m', /must be host or host:port/],
    ['redis://:secret@h?tls-server-name=h', /tls-server-name requires TLS/],
    ['rediss://:secret@h?tls-server-name=10.0.0.1', /must be a host name/],
    ['rediss://:secret@h?tls-server-name=h:6380', /must be a host name/],
    ['redis+sentinel://:secret@h/m?sentinel-user=x', /requires sentinel-password-file=/],
    ['redis+sentinel://:secret@h/m?sentinel-password-file=', /must be the path of a file/],
    ['redis+sentinel://:secret@h/m?sentinel-password=secret', /did you mean sentinel-password-file\?/],
    ['redis+sentinel://:secret@h/m?ca=/x', /ca requires TLS; use rediss\+sentinel:/],
    ['redis+cluster://:secret@h/1', /path is not allowed/],
    ['redis+cluster://:secret@h1,secret:pw@h2', /write @ as %40/],
    ['redis+cluster://:secret@h?sentinel-user=x', /Sentinel credentials require/],
    ['etcd://secret:secret@h/x', /path is not allowed/],
    ['zookeeper://', /missing host/],
  ]
  for (const [url, message] of cases) {
    test(url || '(empty)', () => {
      assert.throws(
        () => parseStoreUrl(url),
        (error) => {
          assert.ok(error instanceof TypeError)
          assert.equal(exitCodeOf(error), 64)
          assert.match(error.message, message)
          assert.doesNotMatch(error.message, /secret|sec[@/#]/)
          return true
        },
      )
    })
  }
})

test('redactUrl masks the user, password and parameters', () => {
  const shown = [
    'redis://u:p@h/1',
    'redis://:p@h1,u:p@h2/m',
    'postgres://h/db?password=p',
    'redis://u:p/p@p:p@h',
    'u:p@h',
    'sqlite:/p@q',
  ].map(redactUrl)
  assert.deepEqual(shown, [
    'redis://***@h/1',
    'redis://***@h2/m',
    'postgres://h/db?***',
    'redis://***@h',
    'u:***@h',
    'sqlite:/p@q',
  ])
})

test('a Redis URL round-trips through HOLDFAST_STORE with absolute paths', () => {
  const urls = [
    ['redis://h', 'redis://h:6379'],
    ['redis://[::1]:7/2', 'redis://[::1]:7/2'],
    ['redis://:p%20%40%2F@h', 'redis://:p%20%40%2F@h:6379'],
    ['redis://u@h?max-ttl=300s', 'redis://u@h:6379?max-ttl=5m'],
    ['redis://u:p%3A@h?allow-eviction=no&prefix=a+b%26c', 'redis://u:p%3A@h:6379?prefix=a%20b%26c&allow-eviction=no'],
    ['rediss://h/0?ca=ca%20%40.pem', `rediss://h:6379?ca=${resolve('ca')}%20%40.pem`],
    ['rediss://h?key=/k&cert=/c', 'rediss://h:6379?cert=/c&key=/k'],
    ['redis://h?connect-timeout=5s', 'redis://h:6379?connect-timeout=5s'],
    ['redis://h?wait-replicas=1', 'redis://h:6379?wait-replicas=1'],
    ['rediss+cluster://u:p%2C@h1,[::1]:5?ca=/a&max-ttl=5m', 'rediss+cluster://u:p%2C@h1:6379,[::1]:5?max-ttl=5m&ca=/a'],
    ['redis+sentinel://:p%2C@h1,h2:5/m%20x', 'redis+sentinel://:p%2C@h1:26379,h2:5/m%20x'],
    [
      'rediss+sentinel://h/m/2?sentinel-password-file=/p&sentinel-user=u',
      'rediss+sentinel://h:26379/m/2?sentinel-user=u&sentinel-password-file=/p',
    ],
  ] as const
  for (const [given, expected] of urls) {
    const description = parseStoreUrl(given)
    assert.ok(description.kind.startsWith('redis') && 'tls' in description && 'database' in description)
    const url = formatRedisUrl(description)
    assert.equal(url, expected)
    assert.deepEqual(parseStoreUrl(url), description)
    assert.equal(formatRedisUrl(description, '***'), expected.replace(/\/\/.*@/, '//***@'))
  }
})

test('a SQLite path round-trips through HOLDFAST_STORE', () => {
  for (const path of ['/a b/c', '/100%/x', '/what?/#x', '/tab\there', '/ünï/😀']) {
    const url = sqliteAdapter.format({ kind: 'sqlite', path })
    assert.doesNotMatch(url, /\s/)
    assert.deepEqual(parseStoreUrl(url), { kind: 'sqlite', path })
  }
})
