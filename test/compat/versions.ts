/** The two versions under comparison. Both are reached only through `package.json`, as their users reach them. */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const RELEASE_COMMIT = '99f2e19c9e6b8d95af061aad2368695c2ba1222d'
const ROOT = realpathSync(fileURLToPath(new URL('../../..', import.meta.url)))

interface EntryPoints {
  '.': typeof import('../../src/index.js')
  './conformance': typeof import('../../src/conformance/index.js')
  './etcd': typeof import('../../src/stores/etcd.js')
  './fencing': typeof import('../../src/fencing/index.js')
  './memory': typeof import('../../src/stores/memory.js')
  './metrics': typeof import('../../src/metrics/index.js')
  './mysql': typeof import('../../src/stores/mysql.js')
  './postgres': typeof import('../../src/stores/postgres.js')
  './quorum': typeof import('../../src/stores/quorum.js')
  './redis': typeof import('../../src/stores/redis.js')
  './simulation': typeof import('../../src/simulation/index.js')
  './sqlite': typeof import('../../src/stores/sqlite.js')
  './zookeeper': typeof import('../../src/stores/zookeeper.js')
}

type ExportTarget = string | { readonly [condition: string]: ExportTarget }

export class Version {
  readonly name: string
  readonly root: string
  readonly cli: string
  readonly #exports: Readonly<Record<string, ExportTarget>>

  constructor(name: string, root: string) {
    const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
    this.name = name
    this.root = root
    this.cli = join(root, manifest.bin.holdfast)
    this.#exports = manifest.exports
  }

  get subpaths(): string[] {
    return Object.keys(this.#exports).filter((subpath) => subpath !== './package.json')
  }

  resolve(subpath: string, kind: 'types' | 'default' = 'default'): string {
    let target = this.#exports[subpath]
    while (typeof target === 'object') target = (kind === 'types' && target.types) || (target.import ?? target.default)
    if (target === undefined) throw new Error(`The ${this.name} version does not export ${subpath}`)
    return join(this.root, kind === 'types' ? target.replace(/\.js$/, '.d.ts') : target)
  }

  load<Subpath extends keyof EntryPoints>(subpath: Subpath): Promise<EntryPoints[Subpath]> {
    return import(pathToFileURL(this.resolve(subpath)).href)
  }
}

/** Builds the release inside `node_modules`, where it finds the installed dependencies, unless it is already there. */
function buildRelease(): string {
  const modules = realpathSync(join(ROOT, 'node_modules'))
  const directory = join(modules, '.cache', `holdfast-${RELEASE_COMMIT}`)
  if (existsSync(directory)) return directory
  if (spawnSync('git', ['cat-file', '-e', `${RELEASE_COMMIT}^{commit}`], { cwd: ROOT }).status !== 0) {
    throw new Error(
      `The compatibility tests build commit ${RELEASE_COMMIT}, which git cannot find in ${ROOT}. ` +
        'They need git and a full clone. In a shallow clone, run: git fetch --unshallow',
    )
  }
  mkdirSync(join(modules, '.cache'), { recursive: true })
  const draft = mkdtempSync(`${directory}-draft-`)
  const run = (program: string, ...args: string[]) => execFileSync(program, args, { cwd: draft, encoding: 'utf8' })
  try {
    const include = ['src', 'scripts/bundle.ts', 'scripts/finish-build.ts']
    const archive = join(draft, 'source.tar')
    run('git', '-C', ROOT, 'archive', '-o', archive, RELEASE_COMMIT, 'package.json', 'tsconfig.json', ...include)
    run('tar', '-xf', archive)
    // The release cannot be corrected if a newer compiler rejects it, so its types are not checked.
    const config = { extends: './tsconfig.json', include, compilerOptions: { noCheck: true } }
    writeFileSync(join(draft, 'build.json'), JSON.stringify(config))
    run(process.execPath, join(modules, 'typescript/bin/tsc'), '-p', 'build.json')
    run(process.execPath, 'dist/scripts/finish-build.js')
    renameSync(draft, directory)
  } catch (error) {
    rmSync(draft, { recursive: true, force: true })
    // The rename fails if another test file finished first.
    if (!existsSync(directory)) throw error
  }
  return directory
}

export const released = new Version('released', buildRelease())
export const current = new Version('current', ROOT)

export const BOTH_ORDERS = [
  [released, current],
  [current, released],
] as const
