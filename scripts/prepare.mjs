/**
 * The `prepare` script. It is JavaScript because it runs before anything is compiled. npm runs it:
 *
 * - after `npm install` in a checkout;
 * - before packing;
 * - twice for an installation from git: in a nested `npm install` in a temporary clone, and before packing the clone.
 */
import { execSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  unlinkSync,
} from 'node:fs'
import { basename, join } from 'node:path'

const root = realpathSync('.')
const isTemporaryClone = basename(root).startsWith('git-clone')
const isGlobal = process.env.npm_config_global === 'true' || process.env.npm_config_location === 'global'

/** Output goes to stderr, because stdout belongs to commands such as `npm pack --json`. */
function npm(args, cwd = root) {
  const env = {
    ...process.env,
    npm_config_global: 'false',
    npm_config_location: 'project',
    npm_config_dry_run: 'false',
  }
  execSync(`npm ${args}`, { cwd, env, stdio: ['ignore', 2, 2] })
}

/** The tests need better-sqlite3. As a devDependency it would also be compiled for every installation from git. */
function installTestDriver() {
  const link = join(root, 'node_modules/better-sqlite3')
  if (existsSync(link)) return
  npm('install --no-save --no-audit --no-fund', join(root, 'tools/better-sqlite3'))
  rmSync(link, { force: true })
  symlinkSync('../tools/better-sqlite3/node_modules/better-sqlite3', link, 'junction')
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
  for (const [path, { dev, optional }] of Object.entries(packages)) {
    if (optional && !dev && existsSync(path)) cpSync(path, join(destination, path), { recursive: true })
  }
}

// Building once, before packing, is enough.
const isNestedInstall = process.env._PACOTE_NO_PREPARE_ !== undefined && process.env.INIT_CWD === root
if (!isNestedInstall) {
  if (!existsSync('node_modules/typescript'))
    npm('ci --include=dev --include=optional --ignore-scripts --no-audit --no-fund')
  npm('run --silent build')
  if (isTemporaryClone && isGlobal) restoreGlobalDirectory()
  if (!isTemporaryClone && !isGlobal && process.env.npm_command !== 'pack') installTestDriver()
}
