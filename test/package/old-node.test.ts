/** A version of Node.js that is too old gets one clear error, before holdfast does anything. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { build } from 'esbuild'
import { cliFixture } from '../support/cli/fixture.js'
import { cliBeside, consumerTool, manifest, ROOT } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'

const cli = cliFixture()
const cwd = join(cli.directory, 'app')
const main = cliBeside(cwd, { croner: 'croner', '@opentelemetry/api': '@opentelemetry/api' })
symlinkSync(consumerTool('@nestjs'), join(cwd, 'node_modules/@nestjs'))
const specifiers = Object.keys(manifest.exports)
  .filter((subpath) => subpath !== './package.json')
  .map((subpath) => `holdfast${subpath.slice(1)}`)
const NEEDS = `needs Node\\.js ${RegExp.escape(manifest.engines.node.slice(2))} or later`

for (const major of [20, 24])
  describe(`Node.js ${major}`, () => {
    const program = join(toolchainBin(`node${major}`), 'node')
    const node = (...args: string[]) => cli.spawn(program, args, { cwd }).ended
    const refusal = new RegExp(`^[^\\n]*${NEEDS}.* Node\\.js.${major}\\b[^\\n]*\\n$`)

    test('each entry point refuses to load', async () => {
      const load = `for (const specifier of process.argv.slice(2)) {
        const outcomeOf = (load) => Promise.resolve().then(load).then(() => specifier, (error) => error.message)
        console.log(await outcomeOf(() => import(specifier)))
        console.log(await outcomeOf(() => createRequire(import.meta.url)(specifier)))
      }`
      writeFileSync(join(cwd, 'load.mjs'), `import { createRequire } from 'node:module'\n${load}`)
      const { stdout, stderr } = await node('--no-experimental-require-module', 'load.mjs', ...specifiers)
      const outcomes = stdout.match(/.*\n/g) ?? []
      assert.equal(outcomes.length, 2 * specifiers.length, stderr)
      for (const outcome of outcomes) assert.match(outcome, refusal)
    })

    test("an application's bundle refuses to load", async () => {
      const stdin = { contents: "import { createLeases } from 'holdfast'; console.log(createLeases)", resolveDir: cwd }
      await build({ stdin, bundle: true, platform: 'node', format: 'esm', outfile: join(cwd, 'bundle.mjs') })
      const { code, stdout, stderr } = await node('bundle.mjs')
      assert.deepEqual([code, stdout], [1, ''])
      assert.match(stderr, new RegExp(`^Error: .*${NEEDS}`, 'm'))
    })

    test('the CLI exits with 69, and neither runs the command nor creates a store', async () => {
      const { code, stdout, stderr } = await node(main, 'run', '--store', 'sqlite:leases.db', 'k', '--', 'echo', 'ran')
      assert.deepEqual([code, stdout], [69, ''])
      assert.match(stderr, refusal)
      assert.ok(!readdirSync(cwd).includes('leases.db'))
    })

    test('a script that evaluates the output of acquire stops', async () => {
      const script = 'eval "$("$0" "$1" acquire --store sqlite:leases.db k)"; echo ran'
      const { code, stdout } = await cli.spawn('sh', ['-c', script, program, main], { cwd }).ended
      assert.deepEqual([code, stdout], [69, ''])
    })

    test('a clone refuses to build', async () => {
      cpSync(join(ROOT, 'scripts/prepare.mjs'), join(cwd, 'prepare.mjs'))
      const { code, stderr } = await node('prepare.mjs')
      assert.equal(code, 1)
      assert.match(stderr, refusal)
    })
  })
