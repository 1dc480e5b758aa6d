/**
 * Each TLS mode of each store meets each kind of server, through the real driver. A client has accepted a server once
 * it sends anything beyond the handshake. It has refused if its call fails first, and for the right reason.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import tls from 'node:tls'
import { connect } from '../../../src/connect/index.js'
import { ADAPTERS, parseStoreUrl } from '../../../src/connect/store-url.js'
import { createLeases } from '../../../src/index.js'
import { registeredModules } from '../../../src/runtime/optional-module.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { kubernetesStore } from '../../../src/stores/kubernetes.js'
import { redisStore } from '../../../src/stores/redis.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { Authority } from '../../support/connect/authority.js'
import { type Protocol, sentinelListener, tlsListener } from '../../support/connect/tls-listener.js'
import { NOT_ON_WINDOWS } from '../../support/host/platform.js'
import { until } from '../../support/waiting/until.js'

const require = createRequire(import.meta.url)
const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
after(() => rmSync(directory, { recursive: true }))

function file(name: string, text: string): string {
  writeFileSync(join(directory, name), text)
  return encodeURIComponent(join(directory, name))
}

for (const name of Object.keys(process.env)) if (/^(?:AWS_|PG|NODE_TLS_)/.test(name)) delete process.env[name]
Object.assign(process.env, {
  AWS_ACCESS_KEY_ID: 'dummy',
  AWS_SECRET_ACCESS_KEY: 'dummy',
  AWS_CONFIG_FILE: join(directory, 'none'),
  AWS_SHARED_CREDENTIALS_FILE: join(directory, 'none'),
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_MAX_ATTEMPTS: '1',
})

/** The first stands in for the authorities that Node.js trusts by default. */
const [system, own] = [new Authority('system'), new Authority('own')]
const { createSecureContext } = tls
if (tls.setDefaultCACertificates) tls.setDefaultCACertificates([system.cert])
else tls.createSecureContext = (options) => createSecureContext({ ...options, ca: options?.ca ?? system.cert })

const [ADDRESS, NAME] = ['127.0.0.1', 'localhost']
const client = own.issue('client')
const FILES = {
  CA: file('ca', own.cert),
  CERT: file('cert', client.cert),
  KEY: file('key', client.key),
  TOKEN: file('token', 'dummy'),
}
const contextOf = (authority: Authority, host: string, days?: number[]) =>
  createSecureContext({ ...authority.issue(host, days), ca: [] })

/** How much a mode checks. Each level includes the previous ones. */
const [ENCRYPTION, CHAIN, IDENTITY] = [1, 2, 3]
const OTHER_HOST = /does not match certificate's altnames/
const NO_TLS = /not use TLS|not support (?:SSL|secure)|wrong version number|packet length too long/

/** The host that the client asks for, the server's certificate, and the level from which it is refused, and why. */
const serversFor = (trusted: Authority, other: Authority) => ({
  'right address': [ADDRESS, contextOf(trusted, ADDRESS)],
  'right name': [NAME, contextOf(trusted, NAME)],
  // Node.js compares with "localhost" if a driver passes no host.
  'wrong address': [ADDRESS, contextOf(trusted, NAME), IDENTITY, OTHER_HOST],
  'wrong name': [NAME, contextOf(trusted, ADDRESS), IDENTITY, OTHER_HOST],
  'other authority': [ADDRESS, contextOf(other, ADDRESS), CHAIN, /unable to verify the first certificate/],
  expired: [ADDRESS, contextOf(trusted, ADDRESS, [-2, -1]), CHAIN, /certificate has expired/],
  'no TLS': [ADDRESS, null, ENCRYPTION, NO_TLS],
})
const SERVERS = { system: serversFor(system, own), own: serversFor(own, system) }
const OPTIONS = { ttlMs: 30_000, callTimeoutMs: 10_000, onWarning() {} }

const openUrl = (url: string) => (host: string, port: number) =>
  connect(
    url.replace(/\b(?:HOST|CA|CERT|KEY|TOKEN)\b/g, (name) => FILES[name] ?? `${host}:${port}`),
    OPTIONS,
  )

/** Returns "accepted", "unencrypted", or the message of the refusal. */
async function meet(open, protocol: Protocol, host: string, context): Promise<string> {
  let onData: Parameters<typeof tlsListener>[2]
  const heard = new Promise<string>((resolve) => {
    onData = (_, socket) => resolve(socket.encrypted ? 'accepted' : 'unencrypted')
  })
  const listener = await tlsListener(protocol, context, onData)
  let leases: Awaited<ReturnType<typeof connect>> | undefined
  try {
    leases = await open(host, listener.port)
    return await Promise.race([heard, leases.inspect('k').then(String, String)])
  } finally {
    const closed = leases?.close()
    listener.close()
    await closed
  }
}

async function checkMode(open, protocol: Protocol, level: number, servers): Promise<void> {
  for (const [name, [host, context, refusedFrom, reason]] of Object.entries(servers)) {
    const outcome = await meet(open, protocol, host, context)
    assert.match(outcome, level >= refusedFrom ? reason : /^accepted$/, `${name}: ${outcome}`)
  }
}

const serversOf = (query: string) => SERVERS[query.includes('=CA') ? 'own' : 'system']
const SHARED_MODES = { '': IDENTITY, 'ca=CA': IDENTITY, 'tls-verify=no': ENCRYPTION }
const REDIS = ['rediss://HOST?', 'rediss+sentinel://HOST/main?', 'rediss+cluster://HOST?'].map(
  (url) => `${url}connect-timeout=1m`,
)
const POSTGRES = 'postgres://u:p@HOST/d?connect-timeout=1m'
const MYSQL = 'mysql://u:p@HOST/d?connect-timeout=1m'
const MONGODB = 'mongodb://HOST/d?tls=true&connectTimeoutMS=60000&minHeartbeatFrequencyMS=10'

const STORES: [url: string, Protocol, modes: Record<string, number>][] = [
  ...REDIS.map((url) => [url, 'direct', SHARED_MODES]),
  ['etcds://HOST?prefix=p', 'h2', { ...SHARED_MODES, 'tls-verify=yes': IDENTITY }],
  [
    'zookeeper://HOST?max-ttl=40s',
    'direct',
    { 'tls=yes': IDENTITY, 'ca=CA': IDENTITY, 'cert=CERT&key=KEY': IDENTITY, 'tls-verify=no': ENCRYPTION },
  ],
  [
    `${POSTGRES}&locks=session`,
    'postgres',
    {
      'ssl=true': IDENTITY,
      'sslmode=prefer': IDENTITY,
      'sslmode=require': IDENTITY,
      'sslmode=verify-ca&sslrootcert=CA': IDENTITY,
      'sslmode=verify-full': IDENTITY,
      'sslmode=no-verify': ENCRYPTION,
      'sslcert=CERT&sslkey=KEY': IDENTITY,
      'uselibpqcompat=true&sslmode=require': ENCRYPTION,
      'uselibpqcompat=true&sslmode=verify-ca&sslrootcert=CA': CHAIN,
    },
  ],
  [`${POSTGRES}&locks=table`, 'postgres', { 'sslmode=verify-full': IDENTITY, 'sslrootcert=CA': IDENTITY }],
  [`${POSTGRES}&locks=session&sslnegotiation=direct`, 'direct', { 'sslmode=verify-full&sslrootcert=CA': IDENTITY }],
  [
    `${MYSQL}&locks=session`,
    'mysql',
    {
      'ssl=verify': IDENTITY,
      'ssl=verify-ca': CHAIN,
      'ssl=encrypt': ENCRYPTION,
      'ssl=encrypt&ssl-ca=CA': CHAIN,
      'ssl-cert=CERT&ssl-key=KEY': IDENTITY,
    },
  ],
  [`${MYSQL}&locks=table`, 'mysql', { 'ssl=verify&ssl-ca=CA': IDENTITY, 'ssl-ca=CA': CHAIN }],
  [
    MONGODB,
    'direct',
    {
      '': IDENTITY,
      'tlsCAFile=CA': IDENTITY,
      'tlsAllowInvalidHostnames=true': CHAIN,
      'tlsAllowInvalidCertificates=true': ENCRYPTION,
    },
  ],
  ['kubernetes://n?server=HOST&token-file=TOKEN', 'direct', { '': IDENTITY, 'ca=CA': IDENTITY }],
  ['dynamodb://leases?region=test&endpoint=https://HOST', 'direct', { '': IDENTITY }],
]

test('the table has every store that uses a network', () => {
  const kinds = STORES.map(([url]) => parseStoreUrl(url).kind)
  assert.deepEqual(new Set([...kinds, 'sqlite']), new Set(Object.keys(ADAPTERS)))
})

for (const [base, protocol, modes] of STORES)
  for (const [query, level] of Object.entries(modes)) {
    const url = query ? `${base}&${query}` : base
    test(url, () => checkMode(openUrl(url), protocol, level, serversOf(query)))
  }

function useRedisDriver(t, driver: string): void {
  if (driver !== 'ioredis') registeredModules.set('ioredis/package.json', { version: '0.0.0' })
  t.after(() => registeredModules.clear())
}

/** node-redis takes long to create a cluster. These show that it gets the same options as for a single server. */
const fewOf = (servers) => ({ right: servers['right address'], wrong: servers['wrong address'] })

for (const url of REDIS)
  test(`node-redis: ${url}`, (t) => {
    useRedisDriver(t, 'node-redis')
    return checkMode(
      openUrl(`${url}&ca=CA`),
      'direct',
      IDENTITY,
      url.includes('cluster') ? fewOf(SERVERS.own) : SERVERS.own,
    )
  })

for (const driver of ['ioredis', 'node-redis']) {
  test(`${driver}: the master that a trusted sentinel names is verified too`, (t) => {
    useRedisDriver(t, driver)
    const open = async (host: string, port: number) => {
      const sentinel = await sentinelListener(SERVERS.own['right address'][1], host, port)
      t.after(sentinel.close)
      return openUrl(`${REDIS[1]}&ca=CA`)(ADDRESS, sentinel.port)
    }
    return checkMode(open, 'direct', IDENTITY, SERVERS.own)
  })

  test(`${driver}: tls-server-name replaces the host`, (t) => {
    useRedisDriver(t, driver)
    return checkMode(openUrl(`${REDIS[0]}&tls-server-name=cache.test`), 'direct', IDENTITY, {
      'that name': [NAME, contextOf(system, 'cache.test')],
      'the host': [NAME, contextOf(system, NAME), IDENTITY, OTHER_HOST],
    })
  })
}

test('MongoDB refuses a server once its files no longer trust it', async (t) => {
  const issued = own.issue(ADDRESS)
  for (const [query, before, later, reason] of [
    ['tlsCAFile', own.cert, system.cert, /unable to verify/],
    ['tlsCAFile=CA&tlsCRLFile', own.revocationList(0), own.revocationList(issued.serial), /certificate revoked/],
  ]) {
    const listener = await tlsListener('direct', createSecureContext(issued), (_, socket) => socket.destroy())
    t.after(listener.close)
    await using leases = await openUrl(`${MONGODB}&${query}=${file('renewed', before)}`)(ADDRESS, listener.port)
    await assert.rejects(leases.inspect('k'), /closed|ECONNRESET/)
    file('renewed', later)
    await until('the server is refused', () => leases.inspect('k').catch((error) => reason.test(error.message)))
  }
})

test('an address is verified even if pg, like its older versions, does not name it', (t) => {
  const { connect } = tls
  t.mock.method(tls, 'connect', ({ host, ...options }) => connect(options))
  return checkMode(openUrl(`${POSTGRES}&sslmode=verify-full`), 'postgres', IDENTITY, fewOf(SERVERS.system))
})

test('a driver that is too old for a security setting is not entrusted with it', async (t) => {
  t.after(() => registeredModules.clear())
  // This also hides holdfast's own copies of the drivers.
  for (const name of ['pg', 'mysql2', '../../../package.json']) registeredModules.set(name, {})
  for (const url of [`${MYSQL}&ssl=verify`, `${POSTGRES}&channel_binding=require`])
    await assert.rejects(meet(openUrl(url), 'direct', ADDRESS, null), /needs a recent version/)
})

test(
  'MySQL does not log in over unverified TLS if the URL protects the password with a key',
  NOT_ON_WINDOWS,
  async () => {
    // This spelling of 127.0.0.1 is treated as a remote host.
    const outcomeOf = (query: string) => meet(openUrl(MYSQL + query), 'mysql', '127.1', SERVERS.own['right address'][1])
    assert.deepEqual([await outcomeOf(''), await outcomeOf('&server-public-key=CERT')], ['accepted', 'unencrypted'])
  },
)

const kubeConfigFor = (server: string) => ({
  getCurrentCluster: () => ({ server }),
  applyToHTTPSOptions: (options) => void Object.assign(options, { ca: own.cert }),
})
const onRedis = (cluster) => redisStore(cluster, { connectTimeoutMs: 60_000 })

for (const [name, create, protocol = 'direct', servers = SERVERS.system] of [
  ['etcdStore()', (at) => etcdStore({ endpoints: [`https://${at}`] }), 'h2'],
  ['zookeeperStore()', (at) => zookeeperStore({ servers: at, tls: true, sessionTimeoutMs: 40_000 })],
  ['an ioredis cluster', (at) => onRedis(new (require('ioredis').Cluster)([`rediss://${at}`], { lazyConnect: true }))],
  [
    'a node-redis cluster',
    (at) => onRedis(require('redis').createCluster({ rootNodes: [{ url: `rediss://${at}` }] })),
    'direct',
    fewOf(SERVERS.system),
  ],
  [
    'a kubeConfig',
    (at) => kubernetesStore({ kubeConfig: kubeConfigFor(`https://${at}`), kubernetesNamespace: 'n' }),
    'direct',
    SERVERS.own,
  ],
])
  test(`without connect(): ${name}`, () =>
    checkMode((host, port) => createLeases(create(`${host}:${port}`), OPTIONS), protocol, IDENTITY, servers))

test('channel_binding=require answers no other kind of login', async (t) => {
  const message = (type: string, body: string) => `${type}\0\0\0${String.fromCharCode(body.length + 4)}${body}`
  for (const [name, request, expected = /does not offer channel binding/] of [
    ['bound', message('R', '\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0'), /^sent .*p=tls-server-end-point/s],
    ['unbound', message('R', '\0\0\0\x0aSCRAM-SHA-256\0\0')],
    ['clear text', message('R', '\0\0\0\x03')],
    ['MD5', message('R', '\0\0\0\x05salt')],
    ['no password', message('R', '\0\0\0\0')],
    ['no login', message('Z', 'I')],
  ]) {
    let sent = ''
    const listener = await tlsListener('postgres', SERVERS.system['right address'][1], (data, socket) => {
      // Only the startup message has no type.
      if (data[0] === 0) return void socket[name === 'no password' ? 'end' : 'write'](request)
      sent = `sent ${data}`
      socket.destroy()
    })
    t.after(listener.close)
    await using leases = await openUrl(`${POSTGRES}&locks=session&channel_binding=require`)(ADDRESS, listener.port)
    const error = await leases.inspect('k').then(String, String)
    assert.match(sent || error, expected, `${name}: ${sent || error}`)
  }
})
