/** A project that has holdfast installed, and runs its programs on Node.js, Bun or Deno. */
import assert from 'node:assert/strict'
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after } from 'node:test'
import { ROOT } from '../../compat/build-release.js'
import type { CliFixture, Options, Running } from '../../support/cli/fixture.js'

export interface Runtime {
  readonly name: string
  readonly command: readonly [string, ...string[]]
}

/** The launchers in `node_modules/.bin` need install scripts, or run the binary as a child process. */
function binary(path: string): string {
  const file = join(ROOT, 'tools/runtimes/node_modules', path)
  assert.ok(existsSync(file), `${file} is not installed. Run: npm run test:setup`)
  return file
}

const bun = binary(`@oven/bun-linux-${process.arch === 'arm64' ? 'aarch64' : process.arch}/bin/bun`)
const deno = binary(`@deno/linux-${process.arch}-glibc/deno`)

export const NODE: Runtime = { name: 'Node.js', command: [process.execPath] }
export const BUN: Runtime = { name: 'Bun', command: [bun, '--no-install'] }
export const DENO: Runtime = { name: 'Deno', command: [deno, 'run', '--allow-all'] }
/** Can read neither the host's clock nor `/proc`, like both runtimes on other systems. */
export const LIMITED_DENO: Runtime = {
  name: 'Deno with limited permissions',
  command: [deno, 'run', ...['read', 'write', 'env', 'sys', 'net', 'run'].map((name) => `--allow-${name}`)],
}

// Deno refuses files below /dev unless it has all permissions.
if (tmpdir().startsWith('/dev/')) delete process.env.TMPDIR

const OFFLINE = { DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1', NO_COLOR: '1' }

export class Project {
  readonly #directory = mkdtempSync(join(tmpdir(), 'holdfast-runtimes-'))
  readonly #installed = join(this.#directory, 'node_modules/holdfast')
  #programs = 0

  /** Copies the package, because Deno treats files outside `node_modules` differently. */
  constructor(root = ROOT) {
    after(() => rmSync(this.#directory, { recursive: true, force: true }))
    mkdirSync(this.#installed, { recursive: true })
    writeFileSync(join(this.#directory, 'package.json'), '{"type":"module","dependencies":{"holdfast":"*"}}')
    const { files } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
    for (const path of ['package.json', ...files.filter((each) => each.startsWith('dist/'))])
      cpSync(join(root, path), join(this.#installed, path), { recursive: true, filter: (file) => !/\.ts$/.test(file) })
    cpSync(join(ROOT, 'node_modules/croner'), join(this.#installed, '../croner'), { recursive: true })
  }

  program(cli: CliFixture, runtime: Runtime, source: string, options: Options = {}): Running {
    const file = join(this.#directory, `program-${this.#programs++}.mjs`)
    writeFileSync(file, source)
    return start(cli, runtime, [file], options)
  }

  holdfast(cli: CliFixture, runtime: Runtime, args: readonly string[], options: Options = {}): Running {
    return start(cli, runtime, [join(this.#installed, 'dist/bundle/cli/main.js'), ...args], options)
  }
}

function start(cli: CliFixture, { command: [file, ...flags] }: Runtime, args: readonly string[], options: Options) {
  return cli.spawn(file, [...flags, ...args], { ...options, env: { ...OFFLINE, ...options.env } })
}

/** Returns the output of a program that must succeed without a warning. */
export async function outputOf({ ended }: Running): Promise<string> {
  const { code, stdout, stderr } = await ended
  assert.deepEqual({ code, stderr }, { code: 0, stderr: '' }, stdout + stderr)
  return stdout
}
