/**
 * `npm run release -- X.Y.Z` sets the version, regenerates the API pages, runs the checks and packs. It commits, tags
 * and publishes nothing. See `docs/internals/releasing.md`.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { errorMessage } from '../src/util/error-message.js'
import { checkClean, checkVersion, git } from './release/preconditions.js'
import { mayNameVersion, setVersion } from './release/set-version.js'

const USAGE = 'Usage: npm run release -- X.Y.Z [--quick]'

function parseArguments(): { version: string; isQuick: boolean } {
  const { values, positionals } = parseArgs({ options: { quick: { type: 'boolean' } }, allowPositionals: true })
  const [version] = positionals
  if (version === undefined || positionals.length > 1) throw new Error(`Give one version.\n${USAGE}`)
  // Only the quick tests run on other systems.
  return { version, isQuick: values.quick === true || process.platform !== 'linux' }
}

function writeVersion(version: string): void {
  const release = { version, date: new Date().toISOString().slice(0, 10) }
  for (const path of git('ls-files', '-z').split('\0').filter(mayNameVersion).filter(existsSync)) {
    const text = readFileSync(path, 'utf8')
    const changed = setVersion(path, text, release)
    if (changed === text) continue
    writeFileSync(path, changed)
    console.log(`Updated ${path}`)
  }
}

/** Uses a shell, because npm is a batch file on Windows. */
function run(command: string): void {
  console.log(`\n+ ${command}`)
  if (spawnSync(command, { shell: true, stdio: 'inherit' }).status !== 0)
    throw new Error(`"${command}" failed. Correct the cause, commit any correction, and run the same command again.`)
}

function release(): void {
  const { version, isQuick } = parseArguments()
  checkVersion(version)
  checkClean(version)
  const tarball = `holdfast-${version}.tgz`
  // A tarball from an earlier run must not pass for the result of one that fails.
  rmSync(tarball, { force: true })
  writeVersion(version)
  run('npm run docs:api')
  run(isQuick ? 'npm test' : 'npm run test:all')
  // The checks take long enough for someone to edit a file meanwhile.
  checkClean(version)
  run('npm pack --dry-run=false --pack-destination=. --loglevel=warn')

  console.log(`\n${tarball} is ready. Nothing has been committed, tagged or published.`)
  if (isQuick)
    console.log('Only the quick tests ran. Make sure that "npm run test:all" passes on Linux before you tag.')
  console.log(`
Review the changes, and run the soaks that docs/internals/releasing.md lists. Then commit and tag the release:

  git add --all
  git commit --allow-empty --message "Release ${version}"
  git tag v${version}
  git push origin HEAD v${version}

Pushing the tag starts the release workflow, which also publishes to npm if the secret NPM_TOKEN is set.`)
}

try {
  release()
} catch (error) {
  console.error(`Cannot release: ${errorMessage(error)}`)
  process.exitCode = 1
}
