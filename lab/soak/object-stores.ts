import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { azureObjects, gcsObjects, type Objects, objectGuard } from '../../src/fencing/index.js'
import { StaleFenceError } from '../../src/index.js'
import { gcsServer } from '../../test/support/servers/gcs.js'
import { freePort } from '../torture/servers/ports.js'
import { launch } from '../torture/servers/process.js'

export const summary =
  'objectGuard on the Azure emulator and a mock Google Cloud server; installs 400 MB: [PACKAGE DIRECTORY]'

/** Installed on demand, because they are too large for devDependencies. */
const PACKAGES = ['azurite@3.35.0', '@azure/storage-blob@12.32.0', '@google-cloud/storage@7.22.0']

export async function run([given]: readonly string[]): Promise<void> {
  const directory = given ?? mkdtempSync(join(tmpdir(), 'holdfast-object-stores-'))
  try {
    if (given === undefined) {
      console.error(`installing ${PACKAGES.join(', ')}`)
      writeFileSync(join(directory, 'package.json'), '{}')
      execFileSync('npm', ['install', '--no-audit', '--no-fund', ...PACKAGES], { cwd: directory, stdio: 'inherit' })
    }
    const require = createRequire(join(directory, 'package.json'))
    await azure(require)
    await google(require)
  } finally {
    if (given === undefined) rmSync(directory, { recursive: true, force: true })
  }
}

async function azure(require: NodeJS.Require): Promise<void> {
  const port = await freePort()
  const args = [
    require.resolve('azurite/dist/src/blob/main.js'),
    '--inMemoryPersistence',
    '--skipApiVersionCheck',
    '--disableTelemetry',
    '--blobPort',
    `${port}`,
  ]
  const server = await launch(process.execPath, args, {})
  try {
    const { BlobServiceClient } = require('@azure/storage-blob')
    // The emulator's published default account.
    const key = 'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=='
    const account =
      `DefaultEndpointsProtocol=http;AccountName=devstoreaccount1;AccountKey=${key};` +
      `BlobEndpoint=http://127.0.0.1:${port}/devstoreaccount1`
    const container = BlobServiceClient.fromConnectionString(account).getContainerClient('container')
    while (!server.log().includes('successfully')) await sleep(50)
    await container.create()
    await checkService('Azure', azureObjects(container))
  } finally {
    await server.signal('SIGKILL')
  }
}

async function google(require: NodeJS.Require): Promise<void> {
  const { CRC32C, Storage } = require('@google-cloud/storage')
  const server = await gcsServer((body) => {
    const checksum = new CRC32C()
    checksum.update(body)
    return checksum.toString()
  })
  try {
    const storage = new Storage({
      apiEndpoint: server.url,
      projectId: 'test',
      credentials: { client_email: 'test', private_key: 'test' },
    })
    await checkService('Google Cloud', gcsObjects(storage.bucket('bucket')))
  } finally {
    server.end()
  }
}

/** Checks conditional writes, 100 races, and the rejection of a stale write. */
async function checkService(service: string, objects: Objects): Promise<void> {
  assert.equal(await objects.get('x'), null)
  assert.deepEqual([await objects.put('x', 'one', null), await objects.put('x', 'two', null)], [true, false])
  const first = await objects.get('x')
  assert.equal(await objects.put('x', 'one', first?.version ?? ''), true)
  assert.equal(await objects.put('x', 'three', first?.version ?? ''), false, 'the same content is a new version')
  await objects.delete('x')
  await objects.delete('x')
  for (let race = 0; race < 100; race++) {
    const won = await Promise.all(['a', 'b', 'c'].map((writer) => objects.put(`race ${race}`, writer, null)))
    assert.equal(won.filter(Boolean).length, 1, `${service}: race ${race}`)
  }
  const guard = objectGuard(objects, 'report')
  const lease = (fence: bigint) => ({ key: 'job', fence })
  await guard.advance(lease(1n))
  await guard.write(lease(1n), 'first')
  await guard.advance(lease(2n))
  await assert.rejects(guard.write(lease(1n), 'late'), StaleFenceError)
  await guard.write(lease(2n), 'second')
  assert.equal(Buffer.from((await guard.read()) ?? '').toString(), 'second')
  console.log(`${service}: conditions hold, 100 races had one winner each, a late write was refused`)
}
