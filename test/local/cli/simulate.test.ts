/** Tests `holdfast simulate`. Violation reports are tested on a patched copy of the build. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { cliFixture, eventually, MAIN, ONE_LINE, type Result } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { codeBlocks } from '../../support/repository/markdown.js'

const cli = cliFixture()
const simulate = (...args: string[]): Promise<Result> => cli.run(['simulate', ...args])

interface Report {
  readonly settings: readonly { readonly schedules: number; readonly leases: number; readonly fingerprint: string }[]
  readonly violations: readonly { readonly check: string; readonly message: string; readonly again: string }[]
}

/** Copies the CLI, patches the library that its simulator loads, and returns a function that runs the copy. */
function patchCli(name: string, from: RegExp, to: string): (...args: string[]) => Promise<Result> {
  const directory = join(cli.directory, name)
  for (const part of ['cli', 'cjs']) cpSync(join(MAIN, '../..', part), join(directory, part), { recursive: true })
  symlinkSync(join(MAIN, '../../../../node_modules'), join(directory, 'node_modules'), 'junction')
  const files = readdirSync(join(directory, 'cjs')).map((file) => join(directory, 'cjs', file))
  const file = files.find((each) => from.test(readFileSync(each, 'utf8')))
  assert.ok(file, 'the pattern to patch no longer matches')
  writeFileSync(file, readFileSync(file, 'utf8').replace(from, to))
  return (...args) => cli.spawn(process.execPath, [join(directory, 'cli/main.js'), 'simulate', ...args]).ended
}

describe('many schedules', () => {
  test('the result does not depend on --jobs', async () => {
    const reports = await Promise.all(
      ['1', '2'].map(async (jobs) => {
        const { code, stdout, stderr } = await simulate('--seeds', '12', '--jobs', jobs, '--memory', 'lost', '--json')
        // A busy machine causes a progress message.
        assert.deepEqual([code, stderr.replace(/^holdfast: \d+ of 12 schedules.*\n/, '')], [0, ''])
        return JSON.parse(stdout) as Report
      }),
    )
    const [one, two] = reports.map(({ settings }) => settings.map((row) => ({ ...row, perSecond: 0 })))
    assert.deepEqual(one, two)
    assert.equal(one?.[0]?.schedules, 12)
    assert.ok((one?.[0]?.leases ?? 0) > 25)
    assert.match(one?.[0]?.fingerprint ?? '', /^[\da-f]{8}$/)
  })

  test('prints one row per setting and a summary', async () => {
    const { code, stdout } = await simulate('--seeds', '2', '--first', '7', '--members', '3,5')
    assert.equal(code, 0)
    const rows = stdout.split('\n\n')[0]?.split('\n').slice(1) ?? []
    assert.deepEqual(
      rows.map((row) => row.trim().split(/\s+/).slice(0, 3).join(' ')),
      ['3 kept 2', '3 lost 2', '5 kept 2', '5 lost 2'],
    )
    assert.match(stdout, /\nNo violation in 8 schedules: /)
  })

  test('--break counts overlaps without failing', async () => {
    const { code, stdout } = await simulate('--seeds', '8', '--memory', 'lost', '--break', 'pause')
    assert.equal(code, 0)
    assert.match(stdout, /OVERLAPS/)
    assert.match(stdout, /\nA client wrote during another lease in [1-9]\d* of 8 schedules/)
    assert.match(stdout, /\nFencing refused every stale write \([1-9]\d* in total\)\.\n$/)
  })

  test('a signal stops the run and prints partial results', LINUX_ONLY, async () => {
    const running = cli.start(['simulate', '--seeds', '1000000', '--jobs', '1', '--memory', 'lost'])
    // SIGHUP, the lowest bit of the mask, is the last signal to get its handler.
    const status = () => readFileSync(`/proc/${running.pid}/status`, 'utf8')
    await eventually('it handles signals', () => /^SigCgt:.*[13579bdf]$/m.test(status()))
    running.process.kill('SIGTERM')
    const { code, stdout } = await running.ended
    assert.equal(code, 143)
    assert.match(stdout, /\n +3 +lost +\d+ /)
  })
})

test('the documented output matches, except for the speed', async () => {
  const page = 'docs/internals/simulator.md'
  const blocks = codeBlocks(page, readFileSync(new URL(`../../../../${page}`, import.meta.url), 'utf8'))
  const withoutSpeed = (line: string) => line.replace(/\d+( +[0-9a-f]{8})$/, '$1').replace(/ +/g, ' ')
  let shown = 0
  for (const [index, { code }] of blocks.entries()) {
    const [, args] = /^holdfast simulate (.*)\n$/.exec(code) ?? []
    const output = blocks[index + 1]
    if (args === undefined || output?.language !== 'text') continue
    const { stdout } = await simulate(...args.split(' '))
    const lines = stdout.split('\n').map(withoutSpeed)
    for (const line of output.code.split('\n'))
      assert.ok(line.trim() === '…' || lines.includes(withoutSpeed(line)), `${page}:${output.line}: ${line}\n${stdout}`)
    shown++
  }
  assert.equal(shown, 2)
})

describe('one schedule', () => {
  test('prints a deterministic timeline', async () => {
    const [one, two] = await Promise.all([simulate('--seed', '3'), simulate('--seed', '3')])
    assert.equal(one.code, 0)
    assert.equal(one.stdout, two.stdout)
    assert.match(one.stdout, /^ *ms {2}A B C Z {3}1 2 3 {2}who +what$/m)
    assert.match(one.stdout, /^ *\d+\.\d {2}.*┃.* [ABC] .*holds with fence 1$/m)
    const texts = one.stdout.split('\n').filter((line) => /^ *\d+\.\d /.test(line))
    const [first = ''] = texts
    assert.ok(texts.length > 20 && texts.every((line) => line[first.search(/[ABC] /)] !== undefined))
  })

  test('--only selects faults and --svg writes a well-formed image', async () => {
    const play = async (...args: string[]) => {
      const { code, stdout, stderr } = await simulate('--seed', '18', '--break', 'failover', ...args)
      assert.equal(code, 0, stderr)
      const numbers = [...stdout.matchAll(/ \[(\d+)\] /g)].map(([, number = '']) => number)
      return { numbers, lines: stdout.slice(stdout.indexOf('\n\n')) }
    }
    const whole = await play()
    assert.ok(whole.numbers.length > 1, whole.lines)
    const [all, one] = await Promise.all([
      play('--only', [...whole.numbers, 'loss', 'duplicates'].join(',')),
      play('--only', `${whole.numbers[0]}`, '--svg', 'a.svg'),
    ])
    assert.equal(all.lines, whole.lines)
    assert.deepEqual(one.numbers, whole.numbers.slice(0, 1))
    const svg = readFileSync(join(cli.directory, 'a.svg'), 'utf8')
    for (const name of ['A', 'B', 'C', 'Z', 'server 1', 'server 3']) assert.ok(svg.includes(`>${name}</text>`), name)
    assert.doesNotMatch(svg, /NaN|undefined|Infinity/)
    assert.deepEqual(unclosed(svg), [])
  })
})

/** Returns the tags that are unclosed or incorrectly nested. */
function unclosed(svg: string): string[] {
  const open: string[] = []
  for (const [, end, name = '', alone] of svg.matchAll(/<(\/?)([a-z]+)[^<>]*?(\/?)>/g)) {
    if (end && open.pop() !== name) return [`</${name}>`]
    if (!end && !alone) open.push(name)
  }
  return open
}

test('a violation exits 1 and prints the failed check with a replay command', async () => {
  // Without the owner check, a failed contender's release removes the holder's lease.
  const broken = patchCli('careless', /row\?\.owner\s*!==\s*ref\.owner/, 'row===undefined')
  const { code, stdout } = await broken('--seeds', '6', '--memory', 'lost')
  assert.equal(code, 1)
  const [, message, again = ''] = /^Violation \(exclusion\): (.+)\n {2}holdfast simulate (.+)$/m.exec(stdout) ?? []
  assert.match(
    message ?? '',
    /^. \(fence \d+\) held the key until .* ms, and . \(fence \d+\) from .* ms$|several callers were granted one key/,
    stdout,
  )
  assert.match(again, /^--seed \d+ --members 3 --memory lost --only (none|[\w,]+)$/)
  const shown = await broken(...again.split(' '))
  assert.equal(shown.code, 1)
  assert.ok(shown.stdout.includes(`\nViolation (exclusion): ${message}\n`), shown.stdout)
  assert.equal((await simulate(...again.split(' '))).code, 0, 'the unmodified build passes this schedule')
})

test('a scenario exits 0 on the expected outcome and 1 otherwise', async () => {
  const tiny = (name: string, outcome: string) =>
    `{name:'${name}',claim:'Locks are hard.',experiment:'Nothing is done.',expected:'It holds.',
      run:async()=>({outcome:'${outcome}',
      moments:[{at:1,who:'A',what:'attempt: held'},{at:2.5,who:'A',what:'attempt: granted'}]})},`
  const scenarios = `SCENARIOS=[${tiny('tiny', 'It holds.')}${tiny('other', 'It breaks.')}`
  const patched = patchCli('scenarios', /\bSCENARIOS\s*=\s*\[/, scenarios)
  const [list, right, wrong, near] = await Promise.all([
    patched('--scenario', 'list'),
    patched('--scenario', 'tiny'),
    patched('--scenario', 'other'),
    patched('--scenario', 'tinny'),
  ])
  assert.match(list?.stdout ?? '', /^tiny\n {2}Locks are hard\.\n\nother\n/)
  assert.deepEqual([right?.code, wrong?.code, near?.code], [0, 1, 64])
  assert.match(
    right?.stdout ?? '',
    /^Outcome +It holds\.\nExpected +this outcome\n\n.*\n1\.0 {2}A +attempt: held, granted \(2 times/m,
  )
  assert.match(wrong?.stdout ?? '', /^Outcome +It breaks\.\nExpected +another outcome: It holds\.$/m)
  assert.match(near?.stderr ?? '', /unknown scenario "tinny"; did you mean tiny\?/)
})

describe('invalid options exit 64 with a one-line message', () => {
  for (const [line, message] of [
    ['--seeds 0', /--seeds must be an integer from 1 to \d+, but got "0"/],
    ['--seed x', /--seed must be an integer/],
    ['--members 3,0', /--members must be an integer from 1 to 9, but got "0"/],
    ['--memory some', /--memory must be one of kept, lost, but got "some"/],
    ['--break all', /--break must be one of clock-jump, /],
    ['--seed 3 --only 99', /unknown fault 99 \(this schedule has \d+\)/],
    ['--seed 3 --only x', /--only must be a comma-separated list/],
    ['--seed 3 --svg nowhere/a.svg', /--svg must be a writable file.* directory does not exist/],
    ['--svg a.svg', /--svg requires --seed/],
    ['--seed 3 --jobs 2', /--jobs cannot be used with --seed/],
    ['--nothing', /unknown option "?--nothing"?.*holdfast simulate --help\n/],
  ] as const) {
    test(line, async () => {
      const { code, stdout, stderr } = await simulate(...line.split(' '))
      assert.deepEqual([code, stdout], [64, ''])
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, message)
    })
  }
})
