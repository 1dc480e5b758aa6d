/** Checks host name verification and SNI through the CLI. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import type { TestContext } from 'node:test'
import { type CliFixture, CODE_CACHE, type Result } from './fixture.js'

/** Both reach the test server, so a certificate for one has the wrong name for the other. */
export const HOSTS = ['localhost', '127.0.0.1'] as const
export type Host = (typeof HOSTS)[number]

/** Creates a self-signed certificate that is valid only for `hosts`. */
export function certificateFor(directory: string, ...hosts: Host[]): { certFile: string; keyFile: string } {
  const certFile = join(directory, `${hosts.join('-')}.crt`)
  const keyFile = join(directory, `${hosts.join('-')}.key`)
  const names = hosts.map((host) => (host === 'localhost' ? `DNS:${host}` : `IP:${host}`))
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -subj /CN=test'.split(' ')
  const args = [...request, '-addext', `subjectAltName=${names}`, '-keyout', keyFile, '-out', certFile]
  execFileSync('openssl', args, { stdio: 'pipe' })
  return { certFile, keyFile }
}

/** Listens on a free loopback port until the test ends. */
export async function listen(t: TestContext, accept: (socket: Socket) => void): Promise<number> {
  const server = createServer((socket) => accept(socket.on('error', () => {})))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => void server.close())
  return (server.address() as AddressInfo).port
}

/** Connects `client` to a local port. `rewrite` may change the server's replies. */
export function forward(client: Socket, port: number, rewrite = (reply: string) => reply): void {
  // Once the client has ended, `pipeline` no longer listens for errors, but a server that stops can still reset.
  const server = connect(port, '127.0.0.1').on('error', () => {})
  pipeline(client, server, () => {})
  server.on('data', (data) => client.write(rewrite(data.toString('latin1')), 'latin1'))
  server.on('close', () => client.end())
}

export function runOn(cli: CliFixture, main: string, url: string): Promise<Result> {
  const args = ['run', '--store', url, '--trust-restart', '--quiet', '--ttl', '30s', 'k', '--', 'echo', 'ran']
  return cli.spawn(process.execPath, [CODE_CACHE, main, ...args]).ended
}

export function assertRan({ code, stdout, stderr }: Result): void {
  assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
}

export function assertRejected({ code, stdout, stderr }: Result, reason = /does not match certificate/): void {
  assert.deepEqual([code, stdout], [69, ''], stderr)
  assert.match(stderr, reason)
}
