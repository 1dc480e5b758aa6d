/** Drives a real terminal through a private tmux server, so that keystrokes pass through the kernel's tty layer. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { after } from 'node:test'
import { type CliFixture, eventually } from './fixture.js'

/** Skips a test if commands are missing, except in CI, where it runs and fails. */
export function needsCommands(...commands: string[]): { skip?: string } {
  const missing = commands.filter((each) => spawnSync('sh', ['-c', `command -v ${each}`]).status !== 0)
  return missing.length === 0 || process.env.CI ? {} : { skip: `needs ${missing.join(', ')}` }
}

export const WITHIN_MS = 20_000

export interface Size {
  readonly columns: number
  readonly rows: number
}

export class Screen {
  readonly #socket: string
  readonly #env: NodeJS.ProcessEnv

  /** Opens a terminal that runs the shell command line `command`. */
  constructor(
    cli: CliFixture,
    name: string,
    command: string,
    { columns, rows }: Size = { columns: 100, rows: 24 },
    env: NodeJS.ProcessEnv = {},
  ) {
    this.#socket = join(cli.directory, `${name}.tmux`)
    this.#env = cli.env({ TERM: 'xterm-256color', LC_ALL: 'C.UTF-8', ...env })
    this.#tmux('new-session', '-d', '-c', cli.directory, '-x', `${columns}`, '-y', `${rows}`, command)
    this.#tmux('set-option', '-g', 'remain-on-exit', 'on')
  }

  #tmux(...args: string[]): string {
    const flags = ['-u', '-f', '/dev/null', '-S', this.#socket]
    const { status, stdout, stderr } = spawnSync('tmux', [...flags, ...args], { env: this.#env, encoding: 'utf8' })
    assert.equal(status, 0, `tmux ${args.join(' ')}: ${stderr}`)
    return stdout
  }

  /** Presses keys, given by their tmux names: `C-c`, `Escape`, `Enter`. */
  press(...keys: string[]): void {
    this.#tmux('send-keys', ...keys)
  }

  type(text: string): void {
    this.#tmux('send-keys', '-l', text)
  }

  resize(columns: number, rows: number): void {
    this.#tmux('resize-window', '-x', `${columns}`, '-y', `${rows}`)
  }

  /** Returns the screen contents with wrapped lines joined. */
  screen(): string {
    return this.#tmux('capture-pane', '-p', '-J')
  }

  /** Returns the screen rows as displayed. */
  lines(): string[] {
    return this.#tmux('capture-pane', '-p').split('\n')
  }

  state(): { readonly alternateScreen: boolean; readonly cursor: boolean } {
    const [alternateScreen, cursor] = this.#tmux('display', '-p', '#{alternate_on} #{cursor_flag}').trim().split(' ')
    return { alternateScreen: alternateScreen === '1', cursor: cursor === '1' }
  }

  /** Waits until the screen matches and returns its contents. */
  async sees(pattern: RegExp): Promise<string> {
    try {
      await eventually('', () => pattern.test(this.screen()), WITHIN_MS, 75)
    } catch {
      throw new Error(`the terminal did not show ${pattern}:\n${this.screen()}`)
    }
    return this.screen()
  }

  /** Hangs up the terminal, as closing its window would. */
  close(): void {
    this.#tmux('kill-session')
  }

  end(): void {
    spawnSync('tmux', ['-S', this.#socket, 'kill-server'], { env: this.#env })
  }
}

/** Opens a screen that is closed after the current test. */
export function screen(...args: ConstructorParameters<typeof Screen>): Screen {
  const made = new Screen(...args)
  after(() => made.end())
  return made
}
