/**
 * Runs examples that use absolute paths, in mount and PID namespaces where `/usr/local/bin` and `/var/lib/holdfast` are
 * test directories.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type CliFixture, MAIN, type Running } from './fixture.js'

export const example = (name: string): string => fileURLToPath(new URL(`../../../../examples/${name}`, import.meta.url))
export const exampleText = (name: string): string => readFileSync(example(name), 'utf8')

const LOCAL_BIN = '/usr/local/bin'

export class ExampleHost {
  readonly #cli: CliFixture
  readonly directory: string
  readonly store: string
  /** The path of Node.js in the namespace. */
  readonly node: string

  constructor(cli: CliFixture, name: string) {
    this.#cli = cli
    this.directory = join(cli.directory, name)
    for (const each of ['bin', 'old-bin', 'var-lib/holdfast'])
      mkdirSync(join(this.directory, each), { recursive: true })
    this.store = `sqlite:${join(this.directory, 'var-lib/holdfast/leases.db')}`
    this.node = this.#visible(process.execPath)
    this.command('holdfast', `exec "${this.node}" "${MAIN}" "$@"`)
  }

  path(name: string): string {
    return join(this.directory, name)
  }

  text(name: string): string {
    return existsSync(this.path(name)) ? readFileSync(this.path(name), 'utf8') : ''
  }

  write(name: string, text: string): void {
    writeFileSync(this.path(name), text)
  }

  /** Installs a shell script in /usr/local/bin. In it, `$D` is the test directory. */
  command(name: string, script: string): void {
    writeFileSync(join(this.directory, 'bin', name), `#!/bin/sh\nD='${this.directory}'\n${script}\n`, { mode: 0o755 })
  }

  /** Maps a path in the real /usr/local/bin, which may contain Node.js, to its location in the namespace. */
  #visible(path: string): string {
    return path.startsWith(`${LOCAL_BIN}/`) ? join(this.directory, 'old-bin', path.slice(LOCAL_BIN.length)) : path
  }

  /** Runs a shell script in the namespaces. Its descendants die with it. */
  start(script: string): Running {
    const setUp = [
      'set -e',
      `mount --bind ${LOCAL_BIN} "$D/old-bin"`,
      `mount --bind "$D/bin" ${LOCAL_BIN}`,
      'mount --bind "$D/var-lib" /var/lib',
    ].join('\n')
    const args = ['--mount', '--pid', '--fork', '--mount-proc', '--kill-child', 'sh', '-c', `${setUp}\n${script}`]
    return this.#cli.spawn('unshare', args, { env: { D: this.directory } })
  }
}

/** Parses YAML with PyYAML, rejecting duplicate keys as Kubernetes does. */
export function parseYaml(text: string): unknown {
  const script = `
import json, sys, yaml
class Strict(yaml.SafeLoader):
    def construct_mapping(self, node, deep=False):
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if len(set(map(str, keys))) < len(keys): raise SystemExit('a key is given twice: %s' % keys)
        return super().construct_mapping(node, deep)
print(json.dumps(yaml.load(sys.stdin, Strict)))`
  const { status, stdout, stderr } = spawnSync(python ?? 'python3', ['-c', script], { input: text, encoding: 'utf8' })
  assert.equal(status, 0, stderr)
  return JSON.parse(stdout)
}

const python = ['python3', '/usr/bin/python3'].find((each) => spawnSync(each, ['-c', 'import yaml']).status === 0)
export const withYaml = python || process.env.CI ? {} : { skip: 'needs python3-yaml' }
