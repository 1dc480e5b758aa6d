import assert from 'node:assert/strict'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, run } from '../../support/host/packaging.js'

for (const [command, directory] of Object.entries({ bench: 'bench', soak: 'lab/soak' })) {
  test(`every ${command} is built, loads and is listed`, async () => {
    const sources = readdirSync(join(ROOT, directory), { recursive: true }).filter((file) =>
      /^(?!peers).*\.ts$/.test(file),
    )
    for (const file of sources) assert.ok(existsSync(join(ROOT, 'dist', directory, file.replace(/ts$/, 'js'))), file)
    const { stdout } = await run(process.execPath, [`dist/scripts/${command}.js`, '--help'], ROOT)
    const names = sources.filter((file) => !file.includes('/')).map((file) => file.slice(0, -'.ts'.length))
    assert.deepEqual(stdout.match(/^\S+(?= +(?!undefined)\S)/gm), names.sort())
  })
}
