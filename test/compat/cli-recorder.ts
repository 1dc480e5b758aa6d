import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { CliFixture, CODE_CACHE, type Options, type Running } from '../support/cli/fixture.js'
import { until } from '../support/waiting/until.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import type { Order, Version } from './versions.js'

/** Runs one version in a temporary home directory, and records facts about each command. */
export class Recorder extends CliFixture {
  readonly facts: string[] = []
  readonly version: Version
  readonly #stateHome: string

  /** With `peer`, both use the same default store. */
  constructor(version: Version, peer?: Recorder) {
    super()
    this.version = version
    this.#stateHome = (peer ?? this).directory
  }

  override env(more?: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
    return super.env({ XDG_STATE_HOME: this.#stateHome, ...more })
  }

  /** Releases before 0.10.0 use their default file, which later ones name, as after an upgrade. */
  override withStore(more: NodeJS.ProcessEnv = {}): NodeJS.ProcessEnv {
    return this.version.isAtLeast('0.10.0') ? super.withStore(more) : more
  }

  override start(args: readonly string[], options?: Options): Running {
    return this.spawn(process.execPath, [CODE_CACHE, this.version.cli, ...args], options)
  }

  read(file: string): string {
    return readFileSync(join(this.directory, file), 'utf8')
  }

  async expect(exitCode: number, line: string, options?: Options): Promise<string> {
    const { code, stdout, stderr } = await this.run(line.split(' '), options)
    assert.equal(code, exitCode, `${this.version.name}: holdfast ${line} exited with ${code}\n${stderr}`)
    if (line.split(' ').includes('--json')) this.facts.push(...fieldFacts(line, JSON.parse(stdout)))
    return stdout
  }

  /** Holds the key `k` until its stdin ends. The command ignores SIGTERM. */
  async hold(...flags: string[]): Promise<Running> {
    const holder = this.start(['run', ...flags, 'k', '--', 'sh', '-c', 'trap "" TERM; echo up; cat'], { stdin: 'open' })
    await holder.waitForOutput(/^up$/m)
    return holder
  }

  /** Campaigns for the key `k`, and resolves when it leads. The command exits with 0 on SIGTERM. */
  async lead(...flags: string[]): Promise<Running> {
    const script = 'trap "exit 0" TERM; echo up; while :; do sleep 0.1; done'
    const candidate = this.start(['elect', ...flags, 'k', '--', 'sh', '-c', script])
    await candidate.waitForOutput(/^up$/m)
    return candidate
  }

  logged(event: string): Promise<void> {
    return until(`"${event}" is logged`, async () => this.read('log').includes(`"event":"${event}"`))
  }

  recordLog(): void {
    const lines = this.read('log')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    // Whether the watchdog acts first depends on scheduling.
    for (const line of lines.filter(({ event }) => event !== 'watchdog-acting')) {
      this.facts.push(...fieldFacts(`log ${line.event}`, line))
    }
  }
}

export function sharingOneStore(t: TestContext, order: Order): [Recorder, Recorder] {
  const first = new Recorder(order[0])
  const second = new Recorder(order[1], first)
  for (const cli of [first, second]) t.after(() => cli.end())
  return [first, second]
}

/** Runs the script on the current version and on each baseline, and compares the facts. */
export function compare(
  name: string,
  example: RegExp,
  script: (cli: Recorder) => Promise<void>,
  baselines?: Version[],
): void {
  test(name, (t) =>
    assertPreserved(
      example,
      async (version) => {
        const cli = new Recorder(version)
        t.after(() => cli.end())
        await script(cli)
        return cli.facts
      },
      baselines,
    ),
  )
}
