import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MAX_JOBS, MAX_LINE_LENGTH, parseCrontab } from '../../../src/cli/cron/crontab.js'
import { deriveKey, splitInput } from '../../../src/cli/cron/crontab-command.js'
import { formatDryRun } from '../../../src/cli/cron/dry-run.js'
import { LinePrefixer } from '../../../src/cli/cron/line-prefixer.js'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'

const wallMs = Date.UTC(2026, 2, 27, 12)
const parse = (text: string, isSystem = false, flags = {}) =>
  parseCrontab(text, {
    path: 'tab',
    isSystem,
    user: 'app',
    isUserName: (word) => ['root', 'backup'].includes(word),
    wallMs,
    ...flags,
  })
const jobsOf = (text: string, isSystem = false) => parse(text, isSystem).entries.map(({ line: _, ...job }) => job)

test('a variable applies to later lines, and nothing in it is expanded', () => {
  const lines = ['@daily a', 'A = one  two # three', `B=' b '`, '"C"=""', 'D=$A=~', 'CRON_TZ=Asia/Tokyo', '@daily b']
  const [a, b, c] = jobsOf([...lines, 'CRON_TZ=', 'A=', 'LOGNAME=x', '0 0 * * * E=1 c # d'].join('\n'))
  assert.deepEqual([a.variables, a.timeZone], [{}, undefined])
  assert.deepEqual(b.variables, { A: 'one  two # three', B: ' b ', C: '', D: '$A=~', CRON_TZ: 'Asia/Tokyo' })
  assert.equal(b.timeZone, 'Asia/Tokyo')
  assert.deepEqual(
    [c.variables, c.timeZone, c.script],
    [{ ...b.variables, A: '', CRON_TZ: '' }, undefined, 'E=1 c # d'],
  )
})

test('a date format that lacks its backslash causes a warning', () => {
  const warningsOf = (command: string) => parse(`# name: a\n@daily ${command}`).warnings
  assert.match(warningsOf('tar czf b-$(date +%F).tgz .')[0], /line 2: the command ends at the first %/)
  assert.deepEqual([warningsOf('date +\\%F'), warningsOf('cat%input')], [[], []])
})

test("% and backslashes mean what they do in Debian's cron", () => {
  for (const [text, script, input] of [
    ['date +\\%d', 'date +%d', ''],
    ['cat%one%%two', 'cat', 'one\n\ntwo\n'],
    ['cat%5\\% \\\\ \\n%', 'cat', '5% \\\\ \\n\n'],
    ['cat%', 'cat', ''],
    ['echo \\\\%in', 'echo \\', 'in\n'],
    ['test \\! "%"', 'test \\! "', '"\n'],
    ['echo \\', 'echo \\', ''],
  ])
    assert.deepEqual(splitInput(text), { script, input }, text)
})

test('a derived key is stable, and shows only the program', () => {
  // printf %s '/opt/bin/backup.sh --all' | sha256sum
  assert.equal(deriveKey('/opt/bin/backup.sh --all'), 'backup.sh-90b07801')
  for (const [command, name] of [
    ['mysqldump -psecret', 'mysqldump'],
    [`A='x secret y' B="x secret y" $HOME/bin/dump`, 'dump'],
    ['cd /secret && ./report', 'report'],
    ['A=$(echo secret x) dump', 'job'],
    ['A=`echo secret x` dump', 'job'],
    ['A=x\\ secret dump', 'job'],
    ['A=x/secret', 'job'],
    ['[ -x /secret ] && go', 'job'],
    ['cat%secret', 'cat'],
    ['A=1%x secret y', 'job'],
  ])
    assert.match(deriveKey(command), new RegExp(`^${name}-[0-9a-f]{8}$`), command)
})

test('a name goes to the next job, unless that is commented out', () => {
  const text =
    '# name: a\n# Why.\n# @ann owns it\n\nX=1\n@daily a\n@daily b\n' +
    '# name: c\n#0 2 * * * c\n@daily d\n#name:e f \n@daily e'
  assert.deepEqual(
    jobsOf(text).map(({ key }) => key),
    ['a', deriveKey('b'), deriveKey('d'), 'e f'],
  )
})

test('a warning names a commented-out line that takes the comments of the job below it', () => {
  const [name, settings, old] = ['# name: billing', '# holdfast: retries=2', '#30 2 * * * bill']
  for (const [comments, key, pattern] of [
    [[name, settings, old], undefined, /^tab, line 5: .* line 4 takes the name "billing" and the settings/],
    [
      [name, '# * * * * * command to execute', old, ''],
      undefined,
      /^tab, line 6: .* line 3 takes the name "billing" a/,
    ],
    [[name, old, settings], undefined, /^tab, line 5: .* line 3 takes the name "billing" above/],
    [[settings, old], undefined, /^tab, line 4: .* line 3 takes the settings/],
    [[name, settings, old, name], 'billing', /^tab, line 6: .* line 4 takes the settings/],
    [[name, settings, old, '# name: other'], 'other', /^$/],
    [[old, name, settings], 'billing', /^$/],
    [[old], undefined, /^$/],
  ] as const) {
    const { entries, warnings } = parse(['@daily first', ...comments, '30 2 * * * bill -v', '@daily last'].join('\n'))
    assert.equal(entries[1].key, key ?? deriveKey('bill -v'))
    const own = warnings.filter((warning) => warning.includes('commented-out'))
    assert.match(own.join(), pattern)
    assert.ok(own.length <= 1)
  }
})

test('settings go to the next job', () => {
  const { entries } = parse(
    '# holdfast: retries=2 chdir="/a b" # why\n#holdfast: max-hold=1h\n@daily a\n@daily b\n' +
      '# holdfast: retries=1\n#@daily c\n@daily d',
  )
  assert.deepEqual(
    entries.map(({ settings }) => settings),
    [{ retries: 2, directory: '/a b', maxHoldMs: 3_600_000 }, undefined, undefined],
  )
})

test('an invalid setting is refused with its line and cause, and the advice switches it off', () => {
  for (const [pattern, ...comments] of [
    [/"max-hold" has an invalid value.*with a unit/, ': max-hold=10', ': max-hold=1,5h'],
    [/one of .*leave/, ': leftovers=keep'],
    [/"chdir" has an invalid value/, ': chdir='],
    [/"ttl" is not a setting\. The settings are/, ': ttl=5s'],
    [/is not a setting/, ': chdir=/a max_hold=2s', ': CHDIR=/secret', ': chdr=/secret', ': --chdir=/secret'],
    [/Write chdir instead/, ': cwd=/secret', ': retries=1 workdir="my secret"'],
    [/stray word follows/, ': max-hold=2 h', ': retries=1 0', ': chdir=/secret/my app', ': chdir="/secret/my app'],
    [/first setting is invalid/, ': retries 2', ': chdir = /secret', ': skip-while-runing', ': "chdir=/my secret"'],
    [/comma/, ': max-hold=1h, retries=2', ': retries=1,chdir=/secret', ': max-hold=1h ; retries=2'],
    [/begin with a setting/, ': never set retries=3', ': use max_hold=1h', ': please chdir /secret first'],
    [/begin with a setting/, ': cd /secret', ': cwd: /secret', ': dir:/secret', ': --cwd /secret'],
    [/"# holdfast:"/, ' retries=2', ' : chdir=/secret', ' cwd=/secret'],
  ] as const)
    for (const comment of comments) {
      assert.throws(
        () => parse(`# name: a\n# holdfast${comment}\n@daily a`),
        ({ message }) => {
          assert.match(message, /^tab, line 2: .*begin it with ##$/)
          assert.match(message, pattern)
          return !message.includes('secret')
        },
        comment,
      )
      assert.deepEqual(parse(`# name: a\n## holdfast${comment}\n@daily a`).warnings, [])
    }
  assert.throws(() => parse('# Holdfast: retries=x\n@daily a'), /"retries" has an invalid value/)
  assert.throws(() => parse('#\u00a0holdfast: retries=1\n@daily a'), /non-breaking space/)
})

test('prose without a setting is only a warning', () => {
  for (const prose of [
    ': runs this file',
    ': no chdir is needed',
    ': the unit passes --chdir=/srv to every job',
    ': the script does cd /srv itself',
    ': cwd is not needed',
    ': see https://wiki/?page=chdir',
    ' --chdir=/srv runs this file',
    ' version=0.5 runs with --chdir /srv',
  ]) {
    const { entries, warnings } = parse(`# name: a\n# holdfast${prose}\n@daily a`)
    assert.deepEqual([entries[0].settings, warnings.length], [undefined, 1], prose)
  }
})

test('a user column is refused, but not a program that has the name of a user', () => {
  const flags = { isProgram: (word) => word === 'php' }
  for (const line of [
    '@daily backup /bin/x',
    '@daily backup php x',
    '@daily backup cd /srv && x',
    '@daily backup [ -x /bin/x ] && x',
    '* * * * * * * root x',
  ])
    assert.throws(() => parse(line, false, flags), /line 1: "\w+" is a user.*--system/, line)
  for (const command of ['backup', 'backup --all', 'backup daily', '/opt/backup /srv'])
    assert.equal(parse(`@daily ${command}`, false, flags).entries[0].script, command)
  assert.equal(parse('@daily backup /srv', false, { isUserName: () => false }).entries[0].script, 'backup /srv')
})

test('a doubled # switches a settings comment off', () => {
  const { entries, warnings } = parse('# name: a\n## holdfast: chdir=/srv retries=x\n@daily a')
  assert.deepEqual([entries[0].settings, warnings], [undefined, []])
})

test('a valid day of the week in the sixth field is read or refused, and never taken for the program', () => {
  const days = ['*', '?', '5', 'FRI', 'fri', 'Friday', 'WEDNESDAY']
  const forms = ['D', '+D', 'DL', 'D#3', 'D#L', 'MON-D', 'Monday-D', '1-D/2', 'D,3', '3,D', 'D/2', '+D#1,SATL']
  let count = 0
  for (const field of days.flatMap((day) => forms.map((form) => form.replace('D', day))))
    for (const cron of [`0 15 10 ? * ${field}`, `0 15 10 * * ${field}`]) {
      try {
        new Calendar(cron, undefined, wallMs)
      } catch {
        continue
      }
      for (const user of ['', 'app ']) {
        let jobs: ReturnType<typeof jobsOf>
        try {
          jobs = jobsOf(`${cron} ${user}report`, user !== '')
        } catch ({ message }) {
          assert.match(message, /To keep the present days|Write the day's number/, cron)
          continue
        }
        assert.deepEqual([jobs[0].cron, jobs[0].script], [cron, 'report'])
        count++
      }
    }
  assert.ok(count > 150, `${count}`)
  assert.throws(() => parse('0 15 10 ? * FRI#6 report'), /day of week/)
})

test('a program whose name resembles a day stays a program', () => {
  const isProgram = (word: string) => ['monday', 'mon-1'].includes(word)
  for (const command of ['monday -v', 'mon-1 -v', 'sunday', 'mon', 'mon2 -v', 'monit -v', 'sat/1 -v', 'sun-report -v'])
    assert.equal(parse(`0 3 * * * ${command}`, false, { isProgram }).entries[0].script, command)
})

test('a day or a duration that holdfast cannot read is not taken for the program', () => {
  const days = ['? * L', '? * TUES', '? * MON-THUR', '? * mon/2', '* * THURS', '* * WEDS,FRI']
  for (const times of [...days.map((day) => `0 15 10 ${day}`), '@every 1d 1w'])
    assert.throws(() => parse(`${times} report`), /line 1: /, times)
})

test('the correction that a refusal suggests is accepted', () => {
  for (const [wrong, advice, ...corrected] of [
    ['0 15 10 ? * 6#3', /write the names of the days/, '0 15 10 ? * FRI#3'],
    ['0 15 10 ? * 6L', /write the names of the days/, '0 15 10 ? * FRI#L', '0 15 10 ? * FRIL'],
    ['0 0 9 ? * 2', /write the names of the days/, '0 0 9 ? * MON'],
    ['0 0 9 * * MON', /day's number/, '0 0 9 * * 1'],
    ['0 0 9 1-7 * Monday', /day's number/, '0 0 9 1-7 * 1'],
    ['0 0 9 * * FRIL', /day's number/, '0 0 9 * * 5L'],
    ['0 0 3 */2 * 1', /put \+.*1-31\/2/, '0 0 3 */2 * +1', '0 0 3 */2 * +MON', '0 0 3 1-31/2 * 1'],
    ['0 0 3 1 * */2', /put \+.*0-6\/2/, '0 0 3 1 * +*/2', '0 0 3 1 * 0-6/2'],
  ] as const) {
    assert.throws(() => parse(`${wrong} report`), advice)
    for (const cron of corrected)
      assert.deepEqual(
        jobsOf(`${cron} report`).map((job) => [job.cron, job.script]),
        [[cron, 'report']],
      )
  }
})

test('an interval can have any duration that is one word', () => {
  const jobs = jobsOf(['5min', '1w', '1.5h', 'PT1H'].map((length) => `@every ${length} run ${length}`).join('\n'))
  assert.equal(jobs.map(({ cron }) => cron).join(), '@every 5m,@every 7d,@every 1h30m,@every 1h')
})

test('too many jobs are refused before any is read, even if their dates do not exist', () => {
  const lines = ['61 * * * * x', ...Array(3_000).fill('0 0 30 2 * x')]
  assert.throws(() => parse(lines.join('\n')), { message: 'tab, line 1001: a file can have at most 1000 jobs' })
})

test('what cron accepts is read as cron reads it, with a warning', () => {
  for (const [line, cron, pattern] of [
    ['0 0 */1 * 1-5 x', '0 0 */1 * +1-5', /both day fields/],
    ['0 3 1 * */2 x', '0 3 1 * +*/2', /both day fields/],
    ['*/90 * * * * x', '*/60 * * * *', /only 0/],
    ['0 0 */40 * 1 x', '0 0 1 * +1', /only 1/],
    ['0 0 *,5 * 1 x', '0 0 *,5 * +1', /both day fields/],
    ['0 0 * * mon-fri/9 x', '0 0 * * mon', /only mon/],
    ['@daily backup x', '@daily', /"backup" is a user.*--system/],
    ['@daily date +% F', '@daily', /first %/],
    ['@daily x # holdfast: retries=1', '@daily', /on a line before/],
    ['PATH=$PATH:/opt/bin\n@daily x', '@daily', /not expanded/],
    ['@daily x\n@hourly x', '@daily', /2: line 1 has the same command/],
    ['0 0 31 2 * x', undefined, /left out/],
    ['@daily echo $(date +"%F")', '@daily', /first %/],
    ['@daily curl host/a%20b', '@daily', /first %/],
    ['@daily -n x', '@daily', /cronie/],
    ['@daily x >/dev/stdout', '@daily', /reopens holdfast's output/],
    ['@daily setsid -f x', '@daily', /leftovers=leave/],
  ] as const) {
    const { entries, warnings } = parse(line)
    assert.equal(entries[0]?.cron, cron)
    assert.match(warnings.join(), pattern)
  }
})

test('a command whose failure the background would hide causes a warning', () => {
  const warningsOf = (command: string, head = '') => parse(`${head}\n# name: a\n@daily ${command}`).warnings.join()
  for (const command of ['./missing &', 'a >log 2>&1 &', 'a & b', '(a &)', 'curl host?a=1&b=2', 'a & b & wait'])
    assert.match(warningsOf(command), /line 3: the exit code of a command before & is lost/, command)
  for (const command of ['./missing &> /dev/null', 'a &>>log']) assert.match(warningsOf(command), /line 3: .*dash, &>/)
  for (const command of [
    'a && b',
    'a 2>&1 <&-',
    'a "&" \'&>\' \\&',
    'a # b & c',
    'a $((1 & 2))',
    'a & wait $!',
    'a %&',
  ])
    assert.equal(warningsOf(command), '', command)
  assert.equal(warningsOf('a &>log |& b', 'SHELL=/bin/bash'), '')
  assert.equal(warningsOf('a &>log &', '# holdfast: leftovers=leave'), '')
})

test('a repeated command gets another key, and a year is not part of the command', () => {
  const [boot, first, second, year] = jobsOf('@reboot x\n0 8 * * * x\n0 9 * * * x\n*/2 * * * * * * x')
  assert.equal(new Set([boot.key, first.key, second.key]).size, 3)
  assert.deepEqual([first.key, year.key, year.script], [deriveKey('x'), deriveKey('* x'), 'x'])
})

test('an expression can list every minute and hour', () => {
  const list = (length: number) => Array.from({ length }, (_, index) => index).join()
  const cron = `${list(60)} ${list(24)} * * *`
  assert.equal(jobsOf(`${cron} x`)[0].cron, cron)
  assert.throws(() => parse(`${'1,'.repeat(252)}1 * * * * x`), /at most 512 bytes/)
})

test('all errors are listed', () => {
  assert.throws(() => parse('x\n@daily y\n61 * * * * z'), /line 1: .*line 3: /s)
})

test('every nickname and form of field is accepted', () => {
  const nicknames = 'yearly annually monthly weekly daily midnight hourly'.split(' ').map((name) => `@${name}`)
  const forms = [
    '09,39 * * * *',
    '5-55/10 7-23 * * 7',
    '0 0 1 JAN sun',
    '0 0 1,15 * 5-7',
    '0 0 */2 * *',
    '0 0 */2 * +1',
  ]
  for (const cron of [...nicknames, ...forms, '*/5 * * * * *', '0 0 2 * * MON-FRI'])
    assert.deepEqual(
      jobsOf(`${cron} 7z a`).map((job) => [job.cron, job.script]),
      [[cron, '7z a']],
    )
})

test('skip-while-running needs a max-hold, from a setting or the flag', () => {
  const read = (settings: string, flags = {}) => parse(`# name: a\n# holdfast: ${settings}\n@daily a`, false, flags)
  for (const [settings, flags, expected, pattern] of [
    ['max-hold=1h skip-while-running', {}, true, /^$/],
    ['skip-while-running=true\n# holdfast: max-hold=1h', {}, true, /^$/],
    ['skip-while-running', { maxHoldMs: 1 }, true, /^$/],
    ['skip-while-running=false', { skipWhileRunning: true }, false, /^$/],
  ] as const) {
    const { entries, warnings } = read(settings, flags)
    assert.equal(entries[0].settings.skipWhileRunning, expected, settings)
    assert.match(warnings.join(), pattern)
  }
  assert.throws(() => read('retries=1', { skipWhileRunning: true }), /line 3: skip-while-running requires a limit/)
  assert.throws(() => read('skip-while-running=true'), /line 3: skip-while-running requires a limit/)
  assert.throws(() => read('max-hold=1h skip-while-running=yes'), /one of true, false/)
  assert.throws(() => read('max-hold=1h skip-while-running false'), /stray word/)
  assert.equal(parse('@reboot a', false, { skipWhileRunning: true }).entries.length, 1)
})

test('an interval takes two words, and ignores the zone', () => {
  const jobs = jobsOf('CRON_TZ=Asia/Kolkata\n# name: a\n@every\t 45m app 7z a', true)
  assert.deepEqual([jobs[0].cron, jobs[0].script], ['@every 45m', '7z a'])
  assert.match(formatDryRun(jobs, wallMs), /^a +@every 45m +UTC .* 12:45:00 \+0000 .* 13:30:00 .* 14:15:00 \+0000$/m)
})

test('a commented-out interval changes no key, and keeps its settings from a job with another name', () => {
  const head = '# name: a\n# holdfast: retries=1\n#@every 5m a\n'
  const same = parse(`${head}@daily a`)
  assert.deepEqual([same.entries[0].key, same.entries[0].settings], ['a', { retries: 1 }])
  assert.match(same.warnings.join(), /line 4: .*commented-out job in line 3/)
  const { entries, warnings } = parse(`${head}# holdfast: jitter=1s\n# name: b\n@daily b`)
  assert.deepEqual([entries[0].key, entries[0].settings, warnings], ['b', { jitterMs: 1_000 }, []])
})

test('no job that the parser accepts passes its name or settings on silently when it is commented out', () => {
  const numbers = ['5', '*', '?', '*/5', '?/5', '/5', '1-5,7', '0/15', '~', '+5']
  const days = [...numbers, 'L', 'l', 'LW', 'L-2', '15W', '15w', '1,L', 'L,1', 'W']
  const ends = ['* *', 'january-march friday', '* FRI#2', '* 5L', '* +MON']
  const fives = [
    ...numbers.flatMap((each) => [`${each} 3 *`, `0 ${each} *`]),
    ...days.map((day) => `0 23 ${day}`),
  ].flatMap((start) => ends.map((end) => `${start} ${end}`))
  const others = ['@daily', '@DAILY', '@Hourly', '@midnight', '@reboot', '@every 5m', '@EVERY PT5M']
  const accepted = [...fives, ...fives.flatMap((times) => [`0 ${times}`, `? ${times}`]), ...others].filter((times) => {
    try {
      return parse(`${times} ./close`).entries.length === 1
    } catch {
      return false
    }
  })
  for (const times of ['0 23 L * *', '0 23 15W * *', '0 23 ? * FRI#2', '@DAILY'])
    assert.ok(accepted.includes(times), times)
  for (const times of accepted)
    for (const mark of ['#', '## ', '# # ']) {
      const head = `# name: close\n# holdfast: chdir=/srv/app\n${mark}${times} ./close\n`
      assert.match(
        parse(`${head}@every 1h next`).warnings.join(),
        /line 4: .*commented-out job in line 3/,
        mark + times,
      )
      const [{ key, settings }] = parse(`${head}# name: next\n@every 1h next`).entries
      assert.deepEqual([key, settings], ['next', undefined], mark + times)
    }
})

test('a commented-out line with L, W or ? changes no key, and prose is not taken for a job', () => {
  for (const times of ['0 23 L * *', '0 23 15W * *', '0 23 ? * MON', '@DAILY'])
    assert.equal(parse(`# name: a\n# ${times} ./close\n@daily b`).entries[0].key, 'a')
  for (const prose of ['- - - - - - -', '# # # # # #', '2 or 3 times a day is enough', '@ops 1 2', 'L W L W L W'])
    assert.deepEqual(parse(`# name: a\n# ${prose}\n@daily b`).warnings, [], prose)
})

test('what holdfast does differently gets one warning', () => {
  const text = 'MAILTO=""\nMAILTO=a\nMAILTO=b\nTZ=Asia/Tokyo\n@daily a\n* * * * * * b\nHOLDFAST_STORE=x\n# name: z'
  const { warnings } = parse(text)
  const expected = [
    /2: .*--on-failure/,
    /5: .*starts a new job/,
    /5: .*CRON_TZ/,
    /6: .*seconds/,
    /7: .*--store/,
    /8: no job/,
  ]
  assert.equal(warnings.length, expected.length, warnings.join('\n'))
  for (const [index, pattern] of expected.entries()) assert.match(warnings[index], pattern)
})

test('an error names the line and the remedy, and quotes no command', () => {
  for (const [line, pattern, isSystem] of [
    ['@weekly\u00a0secret', /non-breaking space/],
    ['@sometimes x secret', /@sometimes.*such as @daily/],
    ['0 0 3 */2 * 1 x secret', /both in Debian's cron.* put \+/],
    ['@every secret x', /duration without blanks/],
    ['@every 1h 30m secret', /duration without blanks/],
    ['@every 1h 30min secret', /duration without blanks/],
    ['@every 1h 30 secret', /duration without blanks/],
    ['@every 45 secret', /units s, m, h, d or w/],
    ['@every 500ms secret', /whole seconds/],
    ['@every 45m', /command is missing/],
    ['60 3 * * * x secret', /minute/],
    ['0 3 * x secret y', /five time fields/],
    ['0 3 * * *', /command is missing/],
    ['0 3 * * * %secret', /command is missing/],
    ['0 3 * * * mon secret', /sixth time field or a program/],
    ['0 3 * * * root x secret', /--system/],
    ['0 3 * * * root x secret', /"root".* runs as "app".*--namespace/, true],
    ['0 3 * * * /bin/x secret', /Omit --system/, true],
    ['@daily app first', /line 1 has the same command/],
    ['A="secret', /matching quote/],
    ['CRON_TZ=Europe/Berlin 0 3 * * * x secret', /line of its own/],
    ['@daily secret\ufffd', /UTF-8/],
    ['@daily a\r@daily secret', /NUL or CR/],
    ['# name:', /key/],
    [`@daily ${'secret'.repeat(MAX_LINE_LENGTH)}`, /longer than/],
  ] as const)
    assert.throws(
      () => parse(`@daily app first\n# caf\ufffd\n${line}\n`, isSystem),
      ({ message }) => {
        assert.match(message, /^tab, line 3: /)
        assert.match(message, pattern)
        return !message.includes('secret')
      },
      line,
    )
  assert.throws(() => parse('# name: a\n@daily x\n# name: a\n@daily y'), /line 4: line 2 has the same name/)
  const many = Array.from({ length: MAX_JOBS + 1 }, (_, index) => `@hourly x ${index}`)
  assert.throws(() => parse(many.join('\n')), /line 1001: .* at most 1000 jobs/)
})

test("a dry run shows the times in each job's zone, across a change of the clocks", () => {
  const jobs = ['Europe/Berlin', 'America/St_Johns'].map((timeZone) => ({ key: 'k', cron: '0 9 * * *', timeZone }))
  const [, berlin, stJohns] = formatDryRun(jobs, wallMs).split('\n')
  assert.match(berlin, /Sat 2026-03-28 09:00:00 \+0100 +Sun 2026-03-29 09:00:00 \+0200 +Mon 2026-03-30 09:00:00 \+0200/)
  assert.match(stJohns, /St_Johns +Sat 2026-03-28 09:00:00 -0230/)
})

/** Draws jobs, and writes them as a file in a random layout. */
function draw(seed: number) {
  const random = new SeededRandom(seed)
  const pick = <T>(...items: T[]) => items[random.below(items.length)]
  const text = (...parts: string[]) => Array.from({ length: random.below(6) }, () => pick(...parts)).join('')
  const [gap, margin] = [() => pick(' ', '\t', '  \t '), () => pick('', '', ' ', '\t ')]
  const isSystem = random.chance(0.5)
  const [lines, jobs] = [[], []]
  let variables = {}
  for (let index = random.below(6); index >= 0; index--) {
    if (random.chance(0.4)) lines.push(pick('', '#', '# A=1', '# 1 2 3', '#%\\'))
    if (random.chance(0.5)) {
      const [name, value] = [pick('A', 'b_2', 'PATH'), text('x', ' ', '#', '=', '%', '\\', '$A', 'é')]
      const quote = value === value.trim() ? pick('', '"', "'") : pick('"', "'")
      lines.push(`${name}${margin()}=${margin()}${quote}${value}${quote}`)
      variables = { ...variables, [name]: value }
    }
    const times = [
      pick('*', '07', '*/5', '1-9/2,30'),
      pick('*', '2-4'),
      pick('*', '1,15'),
      pick('*', 'jan'),
      pick('*', '7'),
    ]
    const fields = random.chance(0.2)
      ? [pick('@daily', '@hourly', '@every 45m', '@every 1h30m')].flatMap((form) => form.split(' '))
      : times
    const script = `run ${index} ${text('x', ' ', '\t', '%', '\\', '#', '=', '"', '*', '😀')}.`
    const input = Array.from({ length: pick(0, 0, 1, 3) }, () => `${text('x', ' ', '%', '#')}.`)
    const command = [script, ...input].map((part) => part.replace(/[\\%]/g, '\\$&')).join('%')
    const name = pick(undefined, `job ${index}`)
    if (name) lines.push(`#${margin()}name:${margin()}${name}`)
    lines.push([...fields, ...(isSystem ? ['app'] : [])].map((word) => word + gap()).join('') + command)
    const stdin = input.map((line) => `${line}\n`).join('')
    const key = name ?? deriveKey(command)
    jobs.push({ key, cron: fields.join(' '), timeZone: undefined, script, input: stdin, variables })
  }
  const end = pick('\n', '\r\n')
  const file = pick('', '\ufeff') + lines.map((line) => margin() + line + margin()).join(end) + pick('', end)
  return { file, jobs, isSystem, random, pick }
}

test('any layout of a file gives the jobs that it was written from', () => {
  for (let seed = 0; seed < 100; seed++) {
    const { file, jobs, isSystem } = draw(seed)
    assert.deepEqual(jobsOf(file, isSystem), jobs, `seed ${seed}: ${JSON.stringify(file)}`)
  }
})

test('damage to a job line is refused with its number, or leaves the number of jobs unchanged', () => {
  const seen = { refused: 0, accepted: 0 }
  for (let seed = 0; seed < 120; seed++) {
    const { file, jobs, isSystem, random, pick } = draw(seed)
    const lines = file.split('\n')
    const index = pick(...parse(file, isSystem).entries).line - 1
    const at = 4 + random.below(lines[index].length - 4)
    const damage = pick('', ' ', '*', '/', '-', ',', '%', '\\', '"', '\0', '99', '@', '\ufffd')
    lines[index] = lines[index].slice(0, at) + damage + lines[index].slice(at + random.below(3))
    let count: number
    try {
      count = jobsOf(lines.join('\n'), isSystem).length
    } catch (error) {
      assert.match(error.message, new RegExp(`^tab, line ${index + 1}: `), `seed ${seed}`)
      seen.refused++
      continue
    }
    assert.equal(count, jobs.length, `seed ${seed}`)
    seen.accepted++
  }
  assert.ok(seen.refused > 20 && seen.accepted > 20, JSON.stringify(seen))
})

test('a long line of output is divided between characters', () => {
  const text = '😀'.repeat(20_000)
  const bytes = Buffer.from(`${text}\n`)
  for (const cut of [70_000, 70_001, 70_002, 70_003, 80_000]) {
    const lines = new LinePrefixer('> ')
    const output = `${lines.push(bytes.subarray(0, cut))}${lines.push(bytes.subarray(cut))}`
    assert.ok(/^> (.+)\n> (.+)\n$/.exec(output)?.slice(1).join('') === text, `cut at ${cut}`)
  }
})

test('the names that a warning suggests keep the keys', () => {
  for (const lines of [['@daily report'], ['@daily report', '@hourly report']]) {
    const before = parse(lines.join('\n'))
    const names = before.warnings.at(-1).match(/# name: [^"]+/g)
    const after = parse(lines.flatMap((line, index) => [names[index], line]).join('\n'))
    assert.deepEqual([after.entries.map(({ key }) => key), after.warnings], [before.entries.map(({ key }) => key), []])
  }
})

test('the times that a warning suggests end that warning', () => {
  for (const [times, part, advice, meant] of [
    ['*/90 * * * *', /.+/, /write "(.+)" instead/, '@every 90m'],
    ['0 3 */2 * 1', /1$/, /write (\S+) for the day of the week/, '0 3 */2 * +1'],
    ['0 3 30 2 *', /30/, /write (\w+)/, '0 3 L 2 *'],
    ['5 0 3 * * *', /$/, /add( \S+) as a seventh/, '5 0 3 * * *'],
  ] as const) {
    const [warning] = parse(`# name: a\n${times} true`).warnings
    const { entries, warnings } = parse(`# name: a\n${times.replace(part, advice.exec(warning)[1])} true`)
    assert.deepEqual([entries[0].cron, warnings], [meant, []])
  }
})

test('a pipe ends the warning about /dev/stdin only before the program that reads it', () => {
  const commands = ['cd /a && cat | load /dev/stdin', 'cat | cd /a && load /dev/stdin', 'a || load /dev/stdin']
  assert.deepEqual(
    commands.map((command) => parse(`# name: a\n@daily ${command} %text`).warnings.length),
    [0, 1, 1],
  )
})
