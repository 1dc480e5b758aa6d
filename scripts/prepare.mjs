/**
 * The `prepare` script. It is JavaScript because it runs before anything is compiled. npm runs it:
 *
 * - after `npm install` in a checkout;
 * - before packing;
 * - twice for an installation from git: in a nested `npm install` in a temporary clone, and before packing the clone.
 */
import { execSync } from 'node:child_process'
import { cpSync, existsSync, lstatSync, mkdirSync, readFileSync, realpathSync, unlinkSync } from 'node:fs'
import { basename, join } from 'node:path'

if (!('getOrInsert' in Map.prototype)) {
  console.error(`holdfast needs Node.js 26.1 or later, but this is Node.js ${process.versions.node}.`)
  process.exit(1)
}

const root = realpathSync('.')
const isTemporaryClone = basename(root).startsWith('git-clone')
const isGlobal = process.env.npm_config_global === 'true' || process.env.npm_config_location === 'global'

/** Output goes to stderr, because stdout belongs to commands such as `npm pack --json`. */
function npm(args) {
  const env = {
    ...process.env,
    npm_config_global: 'false',
    npm_config_location: 'project',
    npm_config_dry_run: 'false',
  }
  execSync(`npm ${args}`, { env, stdio: ['ignore', 2, 2] })
}

/**
 * The nested `npm install` inherits `--global`. It replaces the destination directory, including the dependencies
 * already unpacked there, with a link to the clone, which npm later deletes. This restores the directory.
 */
function restoreGlobalDirectory() {
  const modules = process.platform === 'win32' ? 'node_modules' : 'lib/node_modules'
  const destination = join(process.env.npm_config_global_prefix, modules, 'holdfast')
  if (!existsSync(destination) || !lstatSync(destination).isSymbolicLink() || realpathSync(destination) !== root) return
  unlinkSync(destination)
  mkdirSync(destination)
  const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8'))
  for (const [path, { dev }] of Object.entries(packages)) {
    if (path !== '' && !dev && existsSync(path)) cpSync(path, join(destination, path), { recursive: true })
  }
}

// Building once, before packing, is enough.
const isNestedInstall = process.env._PACOTE_NO_PREPARE_ !== undefined && process.env.INIT_CWD === root
if (!isNestedInstall) {
  if (!existsSync('node_modules/typescript'))
    npm('ci --include=dev --include=optional --ignore-scripts --no-audit --no-fund')
  npm('run --silent build')
  if (isTemporaryClone && isGlobal) restoreGlobalDirectory()
}
