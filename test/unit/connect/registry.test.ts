/** Checks every list of stores against the adapters, so that a new store cannot be left out of one. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { KINDS } from '../../../lab/torture/names.js'
import { ADAPTERS, parameterFor } from '../../../src/connect/store-url.js'
import { redactText } from '../../../src/util/redact.js'
import { CAS_SERVERS } from '../../support/servers/cas.js'

const root = new URL('../../../../', import.meta.url)
const read = (path: string) => readFileSync(new URL(path, root), 'utf8')
const manifest = JSON.parse(read('package.json'))

/** A kind with a suffix, such as `redis-cluster`, is a topology of the store before the hyphen. */
const stores = Object.entries(ADAPTERS).filter(([kind]) => !kind.includes('-'))
const WITHOUT_URL = ['cas', 'memory', 'observed', 'quorum']

test('every entry point in src/stores has an adapter, unless no URL can select it', () => {
  const entryPoints = readdirSync(new URL('src/stores', root)).flatMap((file) => /^(.*)\.ts$/.exec(file)?.[1] ?? [])
  assert.deepEqual(entryPoints.sort(), [...stores.map(([name]) => name), ...WITHOUT_URL].sort())
})

for (const [name, adapter] of stores) {
  test(`${name} is exported, launched by torture, and in the tests of all stores`, () => {
    assert.equal(manifest.exports[`./${name}`]?.module, `./dist/bundle/lib/${name}.js`)
    assert.equal(manifest.exports[`./${name}`].types.default, `./dist/types/src/stores/${name}.d.ts`)
    assert.ok(KINDS.includes(name), 'missing from lab/torture/names.ts')
    const assertUses = (file: string, text: string) =>
      assert.ok(read(`test/integration/all-stores/${file}.ts`).includes(text), `${file}.ts lacks ${text}`)
    assertUses('in-application.test', `${name}Store(`)
    if (adapter.filePath) return
    assertUses('network-stores', Object.hasOwn(CAS_SERVERS, name) ? '...CAS_STORES' : `async ${name}()`)
    assertUses('hung-at-the-end.test', `${name}://`)
  })

  if (adapter.filePath) continue
  test(`messages hide a password that takes the place of the user name in a ${name} URL`, () => {
    for (const scheme of Object.keys(adapter.schemes).filter((each) => each !== 'unix'))
      assert.equal(redactText(`${scheme}://secret@host`), `${scheme}://***@host`)
  })
}

test('store options map to their URL parameters', () => {
  const names = ['allowEviction', 'maxTtlMs', 'maxSessionBytes', 'ttlMs', 'toString'].map(
    (each) => parameterFor(each)?.name,
  )
  assert.deepEqual(names, ['allow-eviction', 'max-ttl', 'max-session-bytes', undefined, undefined])
})
