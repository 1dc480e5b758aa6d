/** Launches kube-apiserver on a loopback port. It has no nodes and no controllers. */
import { generateKeyPairSync } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { kubernetesAdapter } from '../../../src/connect/kubernetes.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { freePort } from './ports.js'
import { launch, Server, waitUntilReady } from './process.js'
import { notFound, searchPath } from './programs.js'

/** The server does not become ready with fewer API groups. Leaving out the rest halves the CPU time of startup. */
const API_GROUPS = [
  'coordination',
  'rbac.authorization',
  'scheduling',
  'apiregistration',
  'apiextensions',
  'networking',
  'discovery',
  'node',
  'storage',
]

export const findApiServer = (): string =>
  searchPath(['kube-apiserver']) ??
  notFound('kube-apiserver', 'conda install -c conda-forge kubernetes-server, or https://kubernetes.io/releases')

export class ApiServer extends Server {
  readonly port: number
  /** The server creates this certificate and its key at its first start. */
  readonly caFile: string
  readonly keyFile: string
  /** Contains an administrator's token. */
  readonly tokenFile: string
  readonly #args: readonly string[]

  constructor(home: string, port: number, etcdUrls: readonly string[]) {
    super()
    this.port = port
    this.caFile = join(home, 'apiserver.crt')
    this.keyFile = join(home, 'apiserver.key')
    this.tokenFile = join(home, 'token')
    const [users, signingKey] = [join(home, 'users.csv'), join(home, 'signing.key')]
    const token = systemEnvironment().random.id()
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    writeFileSync(this.tokenFile, token)
    writeFileSync(users, `${token},admin,1,system:masters\n`)
    writeFileSync(signingKey, privateKey.export({ type: 'sec1', format: 'pem' }))
    this.#args = [
      `--etcd-servers=${etcdUrls.join(',')}`,
      '--bind-address=127.0.0.1',
      '--advertise-address=127.0.0.1',
      `--secure-port=${port}`,
      '--endpoint-reconciler-type=none',
      '--service-cluster-ip-range=10.0.0.0/24',
      `--cert-dir=${home}`,
      `--token-auth-file=${users}`,
      '--authorization-mode=RBAC',
      `--service-account-issuer=https://127.0.0.1:${port}`,
      `--service-account-key-file=${signingKey}`,
      `--service-account-signing-key-file=${signingKey}`,
      `--runtime-config=api/all=false,v1=true,${API_GROUPS.map((group) => `${group}.k8s.io/v1=true`).join(',')}`,
      '--disable-admission-plugins=MutatingAdmissionWebhook,ValidatingAdmissionWebhook,ValidatingAdmissionPolicy',
      '--enable-priority-and-fairness=false',
      '--watch-cache=false',
      '--profiling=false',
    ]
  }

  /** Resolves when the server serves Leases in the namespace `default`. */
  async start(...extraArgs: string[]): Promise<void> {
    // Collecting garbage less often saves much of the CPU time of startup.
    this.launched = await launch(findApiServer(), [...this.#args, ...extraArgs], { GOGC: '400' })
    await waitUntilReady('kube-apiserver', this.launched, async () => {
      await this.request('GET', '/readyz')
      await this.request('GET', '/api/v1/namespaces/default')
    })
  }

  /** Returns the administrator's store URL. `port` may be that of a proxy. */
  url(port = this.port, namespace = 'default'): string {
    const parameters = { server: `127.0.0.1:${port}`, caFile: this.caFile, tokenFile: this.tokenFile }
    return kubernetesAdapter.format({ kind: 'kubernetes', namespace, parameters })
  }

  /** Sends a request as the administrator, and returns the body of a successful response. */
  async request(method: string, path: string, body = '', type = 'application/json'): Promise<string> {
    const headers = { authorization: `Bearer ${readFileSync(this.tokenFile)}`, 'content-type': type }
    const options = { host: '127.0.0.1', port: this.port, method, path, headers, ca: readFileSync(this.caFile) }
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const sent = request({ ...options, timeout: 30_000 }, resolve).on('error', reject)
      sent.on('timeout', () => sent.destroy(new Error('no reply'))).end(body)
    })
    const reply = await text(response)
    if ((response.statusCode ?? 0) >= 300) throw new Error(`${method} ${path}: ${response.statusCode} ${reply}`)
    return reply
  }
}

/** Starts a server that keeps its files in `home`. It waits for etcd, which need not be ready yet. */
export async function apiServer(home: string, etcdUrls: readonly string[]): Promise<ApiServer> {
  const server = new ApiServer(home, await freePort(), etcdUrls)
  await server.start()
  return server
}
