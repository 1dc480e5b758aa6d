/** Checks shared by the stores that implement their own protocol client: etcd and ZooKeeper. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { createServer } from 'node:tls'
import { fileURLToPath } from 'node:url'
import type { Store } from '../../../src/index.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { firstOutput } from '../processes/child.js'

const PROGRAM = fileURLToPath(new URL('../children/finishes-after-fault.js', import.meta.url))

type Fault = (proxy: TcpProxy) => void | Promise<void>

export const NETWORK_FAULTS: Readonly<Record<string, Fault>> = {
  'a reset': (proxy) => proxy.cut(),
  'a silent partition': (proxy) => proxy.hole(),
  'a half-open connection': (proxy) => proxy.halfOpen(),
  'the loss of the server': (proxy) => proxy.close(),
}

export async function assertExitsAfter(
  t: TestContext,
  kind: 'etcd' | 'zookeeper',
  port: number,
  fault: Fault,
  after: 'idle' | 'calls' = 'calls',
): Promise<void> {
  const proxy = await tcpProxy({ port })
  t.after(() => proxy.close())
  const child = spawn(process.execPath, [PROGRAM, kind, `127.0.0.1:${proxy.port}`, after], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  t.after(() => child.kill('SIGKILL'))
  await firstOutput(child)
  await fault(proxy)
  const output = child.stdout.toArray()
  const exited = once(child, 'exit', { signal: AbortSignal.timeout(25_000) })
  child.stdin.end()
  assert.deepEqual(await exited.catch(() => 'still running'), [0, null])
  assert.equal((await output).join(''), 'finished\n')
}

/** Connects to a server whose certificate has a trusted issuer but is for another host name. */
export async function assertChecksHostName(
  t: TestContext,
  open: (address: string, tls: { ca: string; servername?: string }) => Store,
): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-tls-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const [certFile, keyFile] = [join(directory, 'cert.pem'), join(directory, 'key.pem')]
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=other.invalid'.split(' ')
  execFileSync('openssl', [...request, '-keyout', keyFile, '-out', certFile], { stdio: 'pipe' })
  const ca = readFileSync(certFile, 'utf8')
  for (const [host, options, sni, isAccepted] of [
    ['localhost', {}, ['localhost'], false],
    ['127.0.0.1', {}, [], false],
    ['localhost', { servername: 'other.invalid' }, ['other.invalid'], true],
  ] as const) {
    const names = new Set<string>()
    let hasData = false
    const server = createServer({
      cert: ca,
      key: readFileSync(keyFile),
      ALPNProtocols: ['h2'],
      SNICallback(name, done) {
        names.add(name)
        done(null)
      },
    })
    server.on('secureConnection', (socket) => {
      socket.on('error', () => {})
      socket.on('data', () => {
        hasData = true
        socket.destroy()
      })
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => server.close())
    const store = open(`${host}:${(server.address() as AddressInfo).port}`, { ca, ...options })
    t.after(() => store.close())
    const probe = store.probe({ signal: new AbortController().signal })
    await assert.rejects(probe, isAccepted ? { name: 'StoreError' } : /does not match certificate/)
    assert.deepEqual({ sni: [...names], hasData }, { sni, hasData: isAccepted })
  }
}

/** Blocks the event loop without using the CPU. */
export function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
}
