/** Packs and installs holdfast the way a user does. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { hasPinnedPackages } from './toolchains.js'

export const ROOT = fileURLToPath(new URL('../../../..', import.meta.url))
export const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))

/** Runs a program and rejects with its output unless it succeeds. */
export function run(file: string, args: readonly string[], cwd: string, extraEnv: NodeJS.ProcessEnv = {}) {
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...extraEnv }
  return new Promise<{ stdout: string; stderr: string }>((resolve, reject) => {
    execFile(file, args, { cwd, env }, (error, stdout, stderr) =>
      error ? reject(new Error(`${error.message}\n${stdout}`)) : resolve({ stdout, stderr }),
    )
  })
}

export function npm(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}) {
  const options = ['--prefer-offline', '--no-audit', '--no-fund', '--no-update-notifier']
  return run('npm', [...args, ...options], cwd, env)
}

/** Packs the current build from a copy without scripts, because npm 10 would rebuild while other tests are running. */
export async function pack(directory: string): Promise<{ tarball: string; files: string[] }> {
  const copy = join(directory, 'packed')
  for (const path of [...manifest.files, 'README.md', 'LICENSE']) {
    if (!path.startsWith('!')) cpSync(join(ROOT, path), join(copy, path), { recursive: true })
  }
  writeFileSync(join(copy, 'package.json'), JSON.stringify({ ...manifest, scripts: {} }))
  const [{ filename, files }] = JSON.parse((await npm(['pack', '--json'], copy)).stdout)
  return { tarball: join(copy, filename), files: files.map((file: { path: string }) => file.path) }
}

export function writeFiles(directory: string, files: Readonly<Record<string, string>>): string {
  mkdirSync(directory, { recursive: true })
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), text)
  }
  return directory
}

/** Makes one of this repository's dependencies available to a project. */
export function linkPackage(project: string, name: string, source = name): void {
  const link = join(project, 'node_modules', name)
  mkdirSync(dirname(link), { recursive: true })
  symlinkSync(join(ROOT, 'node_modules', source), link)
}

/** Copies the CLI into a project with only the given packages (name to source). Returns the path of its main file. */
export function cliBeside(project: string, packages: Readonly<Record<string, string>> = {}): string {
  const home = join(project, 'node_modules/holdfast')
  for (const path of ['package.json', 'dist/bundle']) cpSync(join(ROOT, path), join(home, path), { recursive: true })
  for (const [name, source] of Object.entries(packages)) linkPackage(project, name, source)
  return join(home, manifest.bin.holdfast)
}

export function consumerTool(path: string): string {
  const tool = join(ROOT, 'tools/consumers/node_modules', path)
  assert.ok(existsSync(tool), `${tool} is missing. Run: npm ci --ignore-scripts --prefix tools/consumers`)
  return tool
}

/** Installs the packages of a directory in `tools` that only one slow test needs. Returns their `node_modules`. */
export async function installTools(name: string): Promise<string> {
  const home = join(ROOT, 'tools', name)
  if (!hasPinnedPackages(home)) await npm(['ci', '--ignore-scripts'], home)
  return join(home, 'node_modules')
}

/** Runs Vitest in a project, and returns the number of tests that passed. */
export async function passedInVitest(cwd: string, ...args: string[]): Promise<number> {
  await run(consumerTool('.bin/vitest'), ['run', '--reporter=json', '--outputFile=report.json', ...args], cwd)
  return JSON.parse(readFileSync(join(cwd, 'report.json'), 'utf8')).numPassedTests
}
