/**
 * Follows a page as a reader does: in one directory, from top to bottom, with the commands in the text as well as those
 * in blocks. `docs.test.ts` runs each block alone, so it cannot see whether they fit.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { TestContext } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { manifest, ROOT, run } from '../host/packaging.js'
import { until } from '../waiting/until.js'
import { codeBlocks } from './markdown.js'

const CLI = join(ROOT, manifest.bin.holdfast)
const NPX = 'npx --no-install holdfast'
const PATIENCE_MS = 60_000
/** A busy machine can cause these warnings in any program. Node.js adds the last line to its first warning. */
const OF_SLOWNESS = /^.*(?:HOLDFAST_(?:LONG_PAUSE|SCHEDULE_MISSED)|check\(\) keeps trying|--trace-warnings).*$/gm

/** What a command must do. */
interface Step {
  readonly command: string
  readonly prints?: RegExp
  /** Without this, a warning fails the walkthrough. */
  readonly warns?: RegExp
  /** It runs until the end of the walkthrough, and has started once the store has a schedule for this key. */
  readonly schedules?: string
  /** It serves a page that matches this, until the end of the walkthrough. */
  readonly serves?: RegExp
}

interface Started {
  readonly command: string
  readonly warns: RegExp | undefined
  readonly child: ChildProcess
  stdout: string
  stderr: string
  code?: unknown
}

/** Returns the commands in `sh` blocks and the text, in order. Those of npm install holdfast or need a clone. */
export function commandsOf(text: string): string[] {
  return [...text.matchAll(/^```(\w*)\n(.*?)^```$|`([^`\n]+)`/gms)]
    .flatMap(([, language, block = '', inline = '']) => {
      if (language === 'sh') return block.trim().split('\n')
      return /^(?:node|npx|holdfast) /.test(inline) ? [inline] : []
    })
    .filter((command) => !command.startsWith('npm '))
}

/** Saves each program under the name that the text before it gives. */
function savePrograms(text: string, directory: string): void {
  for (const { language, line, code } of codeBlocks('', text)) {
    if (language !== 'js') continue
    const before = text.split('\n').slice(0, line).join(' ')
    const name = [...before.matchAll(/save this as `(.+?)`/gi)].at(-1)?.[1] ?? assert.fail('a program has no name')
    writeFileSync(join(directory, name), code, { flag: 'wx' })
  }
}

/** Creates a project with holdfast installed. As after a local installation, `holdfast` is not on the `PATH`. */
function createProject(): { cwd: string; env: NodeJS.ProcessEnv } {
  const cwd = mkdtempSync(join(tmpdir(), 'holdfast-walkthrough-'))
  for (const name of ['node_modules', 'bin']) mkdirSync(join(cwd, name))
  symlinkSync(ROOT, join(cwd, 'node_modules/holdfast'))
  const npx = `#!/bin/sh\n[ "npx $1 $2" = "${NPX}" ] || exit 127\nshift 2\nexec "${process.execPath}" "${CLI}" "$@"\n`
  writeFileSync(join(cwd, 'bin/npx'), npx, { mode: 0o755 })
  return { cwd, env: { PATH: `${join(cwd, 'bin')}:${dirname(process.execPath)}:/usr/bin:/bin`, HOME: cwd } }
}

/** Runs the commands of `text`, which must be those of `steps`. Its programs keep their jobs in `store`. */
async function follow(t: TestContext, text: string, store: string, steps: readonly Step[]): Promise<void> {
  assert.deepEqual(
    commandsOf(text),
    steps.map(({ command }) => command),
  )
  const { cwd, env } = createProject()
  const started: Started[] = []
  t.after(() => {
    for (const { child } of started) child.kill('SIGKILL')
    rmSync(cwd, { recursive: true, force: true })
  })
  savePrograms(text, cwd)
  const start = (command: string, warns: RegExp | undefined) => {
    const child = spawn('sh', ['-c', `exec ${command}`], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] })
    const state: Started = { command, warns, child, stdout: '', stderr: '' }
    for (const name of ['stdout', 'stderr'] as const) child[name].on('data', (data) => (state[name] += data))
    child.on('close', (code, signal) => (state.code = code ?? signal))
    started.push(state)
    return state
  }
  const succeeds = async (state: Started) => {
    await until(`${state.command} has ended`, async () => state.code !== undefined, PATIENCE_MS)
    assert.equal(state.code, 0, `${state.command}: ${state.stderr}`)
    if (state.warns) assert.match(state.stderr, state.warns)
    else assert.doesNotMatch(state.stderr.replace(OF_SLOWNESS, ''), /warning/i, `${state.command}: ${state.stderr}`)
  }
  const holdfast = (...args: string[]) => run(process.execPath, [CLI, ...args, '--store', store], cwd)
  const history = async (key: string) => JSON.parse((await holdfast('history', key, '--json')).stdout)

  for (const { command, prints, warns, schedules, serves } of steps) {
    const [, name, value] = /^export (\w+)='?([^\s']+)'?$/.exec(command) ?? []
    if (name) {
      env[name] = value
      continue
    }
    // The default port may be in use.
    const address = serves && `127.0.0.1:${await freePort()}`
    const state = start(address ? `${command} --listen ${address}` : command, warns)
    if (schedules) {
      await until(`${schedules} is scheduled`, async () => (await history(schedules)).schedule, PATIENCE_MS)
    } else if (serves) {
      const shows = async () => serves.test(await (await fetch(`http://${address}/`)).text())
      await until(`the dashboard shows ${serves}`, shows, PATIENCE_MS)
    } else await succeeds(state)
    if (!prints) continue
    const isDecided = async () => state.code !== undefined || prints.test(state.stdout)
    await until(`${command} prints ${prints}`, isDecided, PATIENCE_MS)
    assert.match(state.stdout, prints)
    if (!schedules) continue
    // The work prints before its end is recorded.
    const hasSucceeded = async () => (await history(schedules)).runs.some(({ outcome }) => outcome === 'succeeded')
    await until(`a run of ${schedules} has succeeded`, hasSucceeded, PATIENCE_MS)
  }

  await holdfast('jobs', '--check')
  const running = started.filter(({ code }) => code === undefined)
  assert.equal(running.length, steps.filter(({ schedules, serves }) => schedules ?? serves).length)
  for (const { child } of running) child.kill('SIGINT')
  for (const state of running) await succeeds(state)
}

export function section(page: string, from: string, to: string): string {
  const text = readFileSync(join(ROOT, page), 'utf8')
  assert.ok(text.includes(from) && text.includes(to))
  return text.slice(text.indexOf(from), text.indexOf(to))
}

/** Follows the README's lock and job with another URL. `warns` is the warning that the first program must give. */
export function followReadme(t: TestContext, url: string, warns?: RegExp): Promise<void> {
  const text =
    section('README.md', '# holdfast', '## Why holdfast') + section('README.md', '## A scheduled job', '## Comparison')
  return follow(t, text.replaceAll(/postgres:\/\/[^']+/g, url), url, [
    { command: 'node example.mjs', prints: /^sending invoices with fencing token \d+$/m, ...(warns && { warns }) },
    { command: 'node scheduler.mjs', schedules: 'invoices' },
    { command: `export HOLDFAST_STORE='${url}'` },
    { command: `${NPX} trigger --wait 1m invoices` },
    { command: `${NPX} dashboard`, serves: /^(?=.*>invoices<)(?=.*succeeded)/s },
  ])
}
