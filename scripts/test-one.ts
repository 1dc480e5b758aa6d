/** Compiles what has changed, and runs a few tests. `npm run test:one` bundles this file, so it needs no build. */
import { spawnSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { fingerprint, hasBundles, needsBundles, quickBuild } from './test/quick-build.js'
import { parseArguments, selectFiles, TIERS, usageError } from './test/select.js'

const USAGE = `Usage: npm run test:one -- PATH [NAME] [--watch] [--verbose] [--stalls SEED[-SEED]]

  PATH       A test file or a directory, or a part of its path, such as core/renewer
  NAME       A part of a test's name, in quotes
  --watch    Runs the tests again after each edit
  --verbose  Lists each test
  --stalls   Freezes the test's process at times drawn from each seed`

const WATCH_EVERY_MS = 400

process.chdir(fileURLToPath(new URL('../..', import.meta.url)))
const { values, positionals } = parseArguments(USAGE, {
  watch: { type: 'boolean' },
  verbose: { type: 'boolean' },
  stalls: { type: 'string' },
})
const [path = usageError(USAGE), name, ...extra] = positionals
if (extra.length > 0) usageError(`Give one path, and put the test's name in quotes.\n\n${USAGE}`)

async function buildAndRun(): Promise<number> {
  const files = selectFiles(Object.keys(TIERS), [path])
  const tiers = new Set(files.map((file) => file.split('/')[0]))
  if (!(await quickBuild(needsBundles(files.map((file) => `test/${file.replace(/js$/, 'ts')}`))))) return 1
  const flags = [
    ...(name === undefined ? [] : [`--name=${name}`]),
    ...(values.verbose ? ['--verbose'] : []),
    ...(values.stalls === undefined ? [] : [`--stalls=${values.stalls}`]),
  ]
  const args = ['dist/scripts/test.js', [...tiers].join(), path, ...flags]
  const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' })
  if (status === 1 && !hasBundles())
    console.log('If the test misses a file in dist/bundle or dist/types, run "npm run build" first.')
  return status ?? 1
}

for (;;) {
  const before = values.watch ? fingerprint() : undefined
  process.exitCode = await buildAndRun()
  if (!values.watch) break
  console.log('\nWaiting for an edit. Press Ctrl-C to stop.\n')
  while (fingerprint() === before) await sleep(WATCH_EVERY_MS)
}
