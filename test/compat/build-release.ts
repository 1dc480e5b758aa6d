/** Builds or unpacks a release, and keeps it inside `node_modules`, where it finds the installed dependencies. */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { fileURLToPath } from 'node:url'

export const ROOT = realpathSync(fileURLToPath(new URL('../../..', import.meta.url)))
const MODULES = realpathSync(join(ROOT, 'node_modules'))
const CACHE = join(MODULES, '.cache')

/** Returns the directory of the build. Of the test files that start together, one builds and the others wait. */
export function buildRelease(commit: string): string {
  const directory = join(CACHE, `holdfast-${commit}`)
  if (existsSync(directory)) return directory
  mkdirSync(CACHE, { recursive: true })
  // The kernel releases this lock if the process dies.
  const lock = new DatabaseSync(`${directory}.lock`, { timeout: 600_000 })
  // A release's bundler would take its own files for a dependency if they were inside `node_modules`.
  const source = mkdtempSync(join(tmpdir(), 'holdfast-release-'))
  try {
    lock.exec('BEGIN EXCLUSIVE')
    if (existsSync(directory)) return directory
    const tarball = join(process.env.HOLDFAST_TEST_RELEASES ?? ROOT, `${commit.slice(0, 7)}.tgz`)
    if (existsSync(tarball)) execFileSync('tar', ['-xzf', tarball, '--strip-components=1', '-C', source])
    else compile(commit, source)
    const draft = `${directory}-draft`
    rmSync(draft, { recursive: true, force: true })
    for (const name of ['dist', 'package.json']) cpSync(join(source, name), join(draft, name), { recursive: true })
    renameSync(draft, directory)
    return directory
  } finally {
    lock.close()
    rmSync(source, { recursive: true, force: true })
  }
}

function compile(commit: string, cwd: string): void {
  if (spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT }).status !== 0) {
    throw new Error(
      `The compatibility tests build commit ${commit}, which git cannot find in ${ROOT}. ` +
        'In a shallow clone, run "git fetch --unshallow". Without git, set HOLDFAST_TEST_RELEASES to a directory ' +
        `that holds the release's tarball as ${commit.slice(0, 7)}.tgz`,
    )
  }
  const run = (program: string, ...args: string[]) => execFileSync(program, args, { cwd, encoding: 'utf8' })
  const archive = join(cwd, 'source.tar')
  // Not every release has `lab`.
  const wanted = ['package.json', 'tsconfig.json', 'src', 'lab', 'scripts']
  const present = run('git', '-C', ROOT, 'ls-tree', '--name-only', commit, ...wanted)
  run('git', '-C', ROOT, 'archive', '-o', archive, commit, ...present.trim().split('\n'))
  run('tar', '-xf', archive)
  symlinkSync(MODULES, join(cwd, 'node_modules'))
  // The release cannot be corrected if a newer compiler rejects it, so its types are not checked.
  const include = ['src', 'lab', 'scripts/finish-build.ts']
  const config = { extends: './tsconfig.json', include, compilerOptions: { noCheck: true } }
  writeFileSync(join(cwd, 'build.json'), JSON.stringify(config))
  run(process.execPath, join(MODULES, 'typescript/bin/tsc'), '-p', 'build.json')
  run(process.execPath, 'dist/scripts/finish-build.js')
}
