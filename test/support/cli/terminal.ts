/** An interactive shell in a real terminal, which records the exit status of each command line. */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { afterEach } from 'node:test'
import { type CliFixture, eventually, MAIN, tryKill } from './fixture.js'
import { Screen, type Size, WITHIN_MS } from './tmux.js'

let opened = 0

export class Terminal extends Screen {
  readonly #cli: CliFixture
  readonly #name: string
  /** The shell writes the exit status of every command line here, just before it prompts again. */
  readonly #statuses: string
  #seen = 1

  constructor(cli: CliFixture, size: Size) {
    const name = `t${++opened}`
    const path = (suffix: string) => join(cli.directory, `${name}.${suffix}`)
    const bin = join(cli.directory, 'bin')
    mkdirSync(bin, { recursive: true })
    writeFileSync(join(bin, 'holdfast'), `#!/bin/sh\nexec "${process.execPath}" "${MAIN}" "$@"\n`)
    chmodSync(join(bin, 'holdfast'), 0o755)
    writeFileSync(path('rc'), `PS1='$ '\nunset HISTFILE\nPROMPT_COMMAND='echo $? >> "${path('statuses')}"'\n`)
    const env = { PATH: `${bin}${delimiter}${process.env.PATH}`, NODE: process.execPath }
    super(cli, name, `exec bash --rcfile ${path('rc')}`, size, env)
    this.#cli = cli
    this.#name = name
    this.#statuses = path('statuses')
  }

  line(text: string): void {
    this.type(text)
    this.press('Enter')
  }

  #prompts(): string[] {
    return existsSync(this.#statuses) ? readFileSync(this.#statuses, 'utf8').split('\n').slice(0, -1) : []
  }

  /** Waits for the next prompt and returns the last exit status. */
  async prompt(): Promise<number> {
    const wanted = this.#seen++
    try {
      await eventually(`prompt ${wanted}`, () => this.#prompts().length >= wanted, WITHIN_MS)
    } catch (error) {
      throw new Error(`${(error as Error).message}:\n${this.screen()}`)
    }
    return Number(this.#prompts()[wanted - 1])
  }

  /** Runs a command line and returns its exit status. */
  run(line: string): Promise<number> {
    this.line(line)
    return this.prompt()
  }

  /** Returns the terminal modes that a foreground program sees, in `stty -g` format. */
  async modes(): Promise<string> {
    const file = join(this.#cli.directory, `${this.#name}.modes`)
    await this.run(`stty -g > ${file}`)
    return readFileSync(file, 'utf8').trim()
  }
}

/** Lists the fixture's live processes by PID and name, except the tmux server. */
export function listProcesses(cli: CliFixture): string[] {
  return readdirSync('/proc')
    .filter((entry) => /^\d+$/.test(entry))
    .flatMap((pid) => {
      try {
        const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
        const name = stat.slice(stat.indexOf('(') + 1, stat.lastIndexOf(')'))
        const isZombie = stat.slice(stat.lastIndexOf(')') + 2).startsWith('Z')
        const isOurs = readFileSync(`/proc/${pid}/environ`, 'latin1').split('\0').includes(`HOME=${cli.directory}`)
        return isOurs && !isZombie && !name.startsWith('tmux') ? [`${pid} ${name}`] : []
      } catch {
        return []
      }
    })
}

/** Returns a function that opens terminals. After each test they are closed, and any surviving process fails it. */
export function terminals(cli: CliFixture): (columns?: number, rows?: number) => Promise<Terminal> {
  let open: Terminal[] = []
  afterEach(async () => {
    for (const each of open) each.end()
    open = []
    await eventually('all processes have exited', () => listProcesses(cli).length === 0).catch(() => {
      const left = listProcesses(cli)
      for (const each of left) tryKill(Number.parseInt(each, 10))
      throw new Error(`left behind after its terminal was closed: ${left.join(', ')}`)
    })
  })
  return async (columns = 100, rows = 30) => {
    const made = new Terminal(cli, { columns, rows })
    open.push(made)
    await made.prompt()
    return made
  }
}
