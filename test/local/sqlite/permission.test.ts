/** The SQLite store and the guards under `--permission`, which disables `fsync`. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type CliFixture, isolatedLinuxTest, isolatedTest } from '../../support/cli/fixture.js'
import { ROOT } from '../../support/host/packaging.js'

function runRestricted(cli: CliFixture, body: string) {
  const source = `
    import fs from 'node:fs'
    import { DatabaseSync } from 'node:sqlite'
    import { createLeases } from '${new URL('../../../src/index.js', import.meta.url)}'
    import { fileGuard, sqliteGuard } from '${new URL('../../../src/fencing/index.js', import.meta.url)}'
    import { sqliteStore } from '${new URL('../../../src/stores/sqlite.js', import.meta.url)}'
    ${body}`
  const reads = [ROOT, '/proc', cli.directory].map((path) => `--allow-fs-read=${path}`)
  const flags = ['--permission', ...reads, `--allow-fs-write=${cli.directory}`]
  return cli.spawn(process.execPath, [...flags, '--input-type=module', '-e', source]).ended
}

isolatedTest('fileGuard() refuses before it changes anything, and names the flag', async (cli) => {
  const { stdout, stderr } = await runRestricted(
    cli,
    `const database = new DatabaseSync('fences.db')
    try {
      await fileGuard(database, 'report.txt').write({ key: 'k', fence: 1n }, 'text')
    } catch (error) {
      console.log(error.message, database.prepare('SELECT * FROM sqlite_schema').all().length)
    }`,
  )
  assert.match(stdout, /^fileGuard: .*fsync under --permission.* 0\n$/, stderr)
  assert.ok(!existsSync(join(cli.directory, 'report.txt')))
})

isolatedLinuxTest('the store and sqliteGuard() work, and a new lease file leaks no descriptor', async (cli) => {
  const { stdout, stderr } = await runRestricted(
    cli,
    `const guard = sqliteGuard(new DatabaseSync('fences.db'))
      const descriptors = []
      for (const path of ['a.db', 'b.db']) {
        const leases = createLeases(sqliteStore({ path }))
        await leases.run(path, (lease) => guard.write(lease, () => console.log('wrote')))
        await leases.close()
        descriptors.push(fs.readdirSync('/proc/self/fd').length)
      }
      console.log('leaked', descriptors[1] - descriptors[0])`,
  )
  assert.equal(stdout, 'wrote\nwrote\nleaked 0\n', stderr)
})
