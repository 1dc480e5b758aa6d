/** One API server for a test file, with a namespace for each test. */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer, request } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { after, type TestContext } from 'node:test'
import { createLeases, type LeasesOptions } from '../../../src/index.js'
import { type KubernetesOptions, kubernetesStore } from '../../../src/stores/kubernetes.js'
import { kubernetesServer } from '../servers/kubernetes.js'

export const call = { signal: new AbortController().signal }
/** Outlasts the stalls of a busy machine. */
export const PATIENT = { ttlMs: 120_000, callTimeoutMs: 20_000 }

/** Answers a request itself, or calls `forward` to pass it to the API server. */
type Handler = (request: IncomingMessage, response: ServerResponse, forward: () => void) => void

export async function kubernetesFixture(...serverArgs: string[]) {
  const server = await kubernetesServer(...serverArgs)
  after(() => server.end())
  const api = async (method: string, path: string, body?: object) =>
    JSON.parse(await server.request(method, path, body && JSON.stringify(body)))
  const ca = readFileSync(server.options.caFile)
  let count = 0

  function store(t: TestContext, options: KubernetesOptions) {
    const opened = kubernetesStore({ ...server.options, ...options })
    t.after(() => opened.close())
    return opened
  }

  return {
    server,
    api,
    store,
    leases(t: TestContext, options: KubernetesOptions, settings: LeasesOptions = {}) {
      const leases = createLeases(kubernetesStore({ ...server.options, ...options }), { ...PATIENT, ...settings })
      t.after(() => leases.close())
      return leases
    },
    /** Creates a namespace. `path` is that of its Leases. */
    async namespace() {
      const kubernetesNamespace = `test-${++count}`
      await api('POST', '/api/v1/namespaces', { metadata: { name: kubernetesNamespace } })
      const path = `/apis/coordination.k8s.io/v1/namespaces/${kubernetesNamespace}/leases`
      const names = async (): Promise<string[]> =>
        (await api('GET', path)).items.map(({ metadata }: { metadata: { name: string } }) => metadata.name)
      return { name: kubernetesNamespace, options: { kubernetesNamespace }, path, names }
    },
    /** Issues a token for a service account, and returns the path of a file that contains it. */
    async tokenFile(namespace: string, account: string) {
      const path = `/api/v1/namespaces/${namespace}/serviceaccounts/${account}/token`
      const file = join(server.home, `token-${++count}`)
      writeFileSync(file, (await api('POST', path, { spec: {} })).status.token)
      return file
    },
    /** Writes a kubeconfig file with one context, `test`. `more` has further fields of the cluster. */
    kubeconfig(
      namespace: string,
      user: object = { token: readFileSync(server.options.tokenFile, 'utf8') },
      more: object = {},
    ) {
      const file = join(server.home, `kubeconfig-${++count}`)
      const cluster = { server: server.options.server, 'certificate-authority': server.options.caFile, ...more }
      const config = {
        apiVersion: 'v1',
        kind: 'Config',
        'current-context': 'test',
        clusters: [{ name: 'test', cluster }],
        users: [{ name: 'test', user }],
        contexts: [{ name: 'test', context: { cluster: 'test', user: 'test', namespace } }],
      }
      writeFileSync(file, JSON.stringify(config))
      return file
    },
    /** A store that uses this URL lives two hours ago, so the Leases that it releases are due for deletion. */
    frontInThePast(t: TestContext): Promise<string> {
      return this.front(t, (_, __, forward) => forward(), { behindMs: 7_200_000 })
    },
    /** Starts an HTTPS proxy with the server's certificate, and returns its URL. */
    async front(t: TestContext, handle: Handler, { keepsDate = true, behindMs = 0 } = {}) {
      const front = createServer({ cert: ca, key: readFileSync(server.keyFile) }, (incoming, response) => {
        response.sendDate = keepsDate
        handle(incoming, response, () => {
          const { method, url: path, headers } = incoming
          const forwarded = request({ host: '127.0.0.1', port: server.port, method, path, headers, ca }, (reply) => {
            if (!keepsDate) delete reply.headers.date
            if (behindMs) reply.headers.date = new Date(Date.parse(reply.headers.date) - behindMs).toUTCString()
            reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers))
          })
          incoming.pipe(forwarded.on('error', () => response.destroy()))
        })
      })
      await once(front.listen(0, '127.0.0.1'), 'listening')
      t.after(() => front.close().closeAllConnections())
      return `https://127.0.0.1:${(front.address() as AddressInfo).port}`
    },
  }
}
