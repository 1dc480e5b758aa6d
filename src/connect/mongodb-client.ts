/** Opens a store on a client of its own, for a `mongodb://` URL. */

import { existsSync } from 'node:fs'
import { systemEnvironment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import { casStore } from '../stores/cas.js'
import { mongodbBackend } from '../stores/mongodb/backend.js'
import type { MongodbDatabase } from '../stores/mongodb/driver.js'
import { lacksPackage } from '../stores/mongodb/errors.js'
import { DEFAULT_COLLECTION } from '../stores/mongodb/ttl-index.js'
import { describeRefusedCertificate } from '../stores/shared/certificates.js'
import { missingDriverError } from '../stores/shared/missing-driver.js'
import { errorMessage } from '../util/error-message.js'
import { quoteInput, redactText } from '../util/redact.js'
import type { Warn } from '../util/warnings.js'
import { finishWithin } from '../util/within.js'
import { installedDriver, installedVersion, orRegister } from './drivers.js'
import { withCleanup, withWarnings } from './extend-store.js'
import { InputError } from './input-error.js'
import { keepOneConnection } from './mongodb-idle.js'
import { describe, formatMongodbUrl, type MongodbDescription, secretsOf } from './mongodb-url.js'
import { renewableTls } from './renewable-tls.js'
import { readParameterFile } from './tls-files.js'

interface TopologyDescription {
  readonly type: string
  readonly setName: string | null
  readonly servers: ReadonlyMap<string, { readonly address: string; readonly error: Error | null }>
}

interface ClientEvents {
  readonly topologyOpening: unknown
  readonly topologyDescriptionChanged: { readonly newDescription: TopologyDescription }
  readonly serverHeartbeatSucceeded: { readonly reply: { readonly setName?: string } }
  readonly serverHeartbeatFailed: { readonly connectionId: string; readonly failure: Error }
}

type TlsFile = 'tlsCAFile' | 'tlsCRLFile' | 'tlsCertificateKeyFile'

interface MongoClient {
  readonly options: { readonly [Name in TlsFile | 'passphrase']?: string } & {
    readonly tls?: boolean
    readonly maxIdleTimeMS: number
    readonly connectTimeoutMS: number
  }
  /** Internal to the driver. */
  readonly topology?: { close?(): void }
  db(name: string): MongodbDatabase
  connect(): Promise<unknown>
  close(): Promise<void>
  on<Name extends keyof ClientEvents>(name: Name, listener: (event: ClientEvents[Name]) => void): unknown
}

type MongoClientClass = new (url: string, options: object) => MongoClient

/**
 * With its own defaults, the driver takes 40 s to notice a silent server, and two unanswered handshakes keep it from
 * opening any connection for 30 s. It also keeps every connection that a burst has opened.
 */
const DEFAULTS = {
  appName: 'holdfast',
  connectTimeoutMS: 5_000,
  heartbeatFrequencyMS: 2_000,
  serverSelectionTimeoutMS: 15_000,
  maxConnecting: 32,
  maxIdleTimeMS: 30_000,
}
const CLOSE_TIMEOUT_MS = 500
const NO_TLS = /before secure TLS connection|ECONNRESET|wrong version number|packet length too long/

export function loadMongoClient(neededBy: string): MongoClientClass {
  // Earlier versions cannot abort a command.
  const driver = installedDriver('mongodb', 6, 13) as { MongoClient: MongoClientClass } | undefined
  if (driver) return driver.MongoClient
  const version = installedVersion('mongodb')
  throw missingDriverError(
    `${neededBy} needs the mongodb package, 6.13 or later${version ? `, but found ${version}` : ''}; ` +
      'run "npm install mongodb@latest" where holdfast is installed (with -g if holdfast is global)' +
      orRegister('mongodb'),
  )
}

function createClient(description: MongodbDescription, location: string, tls?: object): MongoClient {
  const Client = loadMongoClient(location)
  const given = Object.keys(description.driverParameters).map((name) => name.toLowerCase())
  const defaults = Object.entries(DEFAULTS).filter(([name]) => !given.includes(name.toLowerCase()))
  const url = formatMongodbUrl({ ...description, parameters: {} })
  try {
    return new Client(url, { ...Object.fromEntries(defaults), ...tls })
  } catch (error) {
    // The driver's error may quote a value, so it is not kept as the cause.
    // Secrets are found only in the whole message.
    const { message } = error as Error
    const reason = secretsOf(description).reduce((text, secret) => text.replaceAll(secret, '***'), message)
    const names = [...new URLSearchParams(url.slice(url.indexOf('?'))).keys()]
    const named = reason.replace(/,? at positions?:? (\d+(?:, \d+)*)/, (_, positions: string) => {
      return `: ${positions.replace(/\d+/g, (position) => quoteInput(names[Number(position) - 1] ?? position))}`
    })
    const hint = given.includes('collection') ? '; did you mean holdfast-collection?' : ''
    throw new InputError(`invalid URL for ${location}: ${redactText(named)}${hint}`)
  }
}

/** The driver reads its TLS files only once, unless it is given their contents. */
function createRenewingClient(description: MongodbDescription, location: string, warn: Warn): MongoClient {
  const client = createClient(description, location)
  const { options } = client
  const file = (name: TlsFile) => [name, options[name]] as const
  const cert = file('tlsCertificateKeyFile')
  const files = { ca: file('tlsCAFile'), crl: file('tlsCRLFile'), cert, key: cert }
  if (!options.tls) return client
  if (Object.values(files).every(([, path]) => !path || existsSync(path)))
    return createClient(description, location, renewableTls(files, warn, options.passphrase))
  // The driver reports a missing file when it connects, and the file may have appeared by then. It would read the
  // others without a limit.
  for (const [name, path] of Object.values(files)) if (path && existsSync(path)) readParameterFile(name, path)
  return client
}

/** The driver ignores a server of another replica set, and then waits for one that it will never find. */
function wrongSet({ type, setName, servers }: TopologyDescription, found: string | undefined): string | undefined {
  if (!setName || found === setName || !(servers.size === 0 || (type === 'Single' && found))) return undefined
  const actual = found ? `it belongs to ${JSON.stringify(found)}` : 'it belongs to none'
  return `the server is not a member of the replica set ${quoteInput(setName)} (${actual}); check replicaSet`
}

/** MongoDB refuses a certificate by closing the connection. */
const tlsHint = (reason: string): string =>
  (NO_TLS.test(reason) ? '; if the server has no TLS, set tls (or ssl) to false' : '') +
  (/closed$|ECONNRESET|EPIPE/.test(reason)
    ? '; the server may have refused the client certificate, or require one'
    : '')

/** `Commands` does not retry an error with this name. */
const selectionError = (message: string, options?: ErrorOptions): Error =>
  Object.assign(new Error(message, options), { name: 'MongoServerSelectionError' })

/** Connects on demand, and fails a command as soon as every server has refused, where the driver would keep waiting. */
function connectingDatabase(client: MongoClient, databaseName: string): MongodbDatabase & { client: MongoClient } {
  const db = client.db(databaseName)
  const pending = new Set<(reason: unknown) => void>()
  let topology: TopologyDescription | undefined
  let foundSet: string | undefined
  const failIfWrongSet = () => {
    const message = topology && wrongSet(topology, foundSet)
    if (message) for (const fail of pending) fail(selectionError(message))
  }
  client.on('serverHeartbeatSucceeded', ({ reply }) => {
    foundSet = reply.setName
  })
  client.on('topologyDescriptionChanged', ({ newDescription }) => {
    topology = newDescription
    if (topology.type === 'Unknown') foundSet = undefined
    failIfWrongSet()
  })
  client.on('serverHeartbeatFailed', ({ connectionId, failure }) => {
    const servers = [...(topology?.servers.values() ?? [])]
    if (!servers.every(({ address, error }) => error || address === connectionId)) return
    const reason = describeRefusedCertificate(failure) ?? errorMessage(failure)
    const hint = client.options.tls ? tlsHint(reason) : ''
    const error = selectionError(`no server is reachable: ${reason}${hint}`, { cause: failure })
    for (const fail of pending) fail(lacksPackage(failure) ? failure : error)
  })
  return {
    databaseName,
    client,
    command: (command, options) =>
      new Promise((resolve, reject) => {
        const controller = new AbortController()
        const { signal } = controller
        const abort = () => fail(options.signal.reason)
        const finish = () => {
          pending.delete(fail)
          options.signal.removeEventListener('abort', abort)
        }
        const fail = (reason: unknown) => {
          finish()
          reject(reason)
          controller.abort()
        }
        options.signal.throwIfAborted()
        options.signal.addEventListener('abort', abort)
        pending.add(fail)
        // The driver connects by itself only once, even if that attempt fails.
        const reply = client.connect().then(() => db.command(command, { ...options, signal }))
        reply.finally(finish).then(resolve, reject)
        failIfWrongSet()
      }),
  }
}

export const openMongodb = (description: MongodbDescription): Promise<Store> =>
  withWarnings((warn) => open(description, warn))

function open(description: MongodbDescription, warn: Warn): Store {
  const location = describe(description)
  const { collection = DEFAULT_COLLECTION, maxClockSkewMs } = description.parameters
  const { clock } = systemEnvironment()
  const client = createRenewingClient(description, location, warn)
  const pool = keepOneConnection(connectingDatabase(client, description.database), client.options.maxIdleTimeMS, clock)
  const backend = mongodbBackend(pool.db, collection, location, clock)
  const isSet = Object.keys(description.driverParameters).some((name) => /^connectTimeoutMS$/i.test(name))
  const connectTimeout = { option: 'connectTimeoutMS', ms: isSet ? client.options.connectTimeoutMS : undefined }
  const store = casStore(backend, { maxClockSkewMs })
  return withCleanup(Object.assign(store, { tuning: { ...store.tuning, connectTimeout } }), async () => {
    pool.stop()
    // A connection attempt that is still resolving names or reading files would outlive the close.
    client.on('topologyOpening', () => queueMicrotask(() => void client.close().catch(() => {})))
    await finishWithin(clock, CLOSE_TIMEOUT_MS, client.close())
    // `close()` first ends the sessions on the server. If that is silent, the driver would keep opening connections.
    client.topology?.close?.()
  })
}
