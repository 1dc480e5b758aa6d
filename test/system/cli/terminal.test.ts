/** Under a shell with job control, a command behaves the same with and without `holdfast run`. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, cliFixture, eventually, PROCESS_TREE, pidsIn, tryKill } from '../../support/cli/fixture.js'
import { KEEPING, slowProgram } from '../../support/cli/slow-stop.js'
import { type Terminal, terminals } from '../../support/cli/terminal.js'
import { needsCommands, WITHIN_MS } from '../../support/cli/tmux.js'
import { openRaw } from '../../support/sqlite/raw.js'

const cli = cliFixture()
const terminal = terminals(cli)
const withTmux = needsCommands('tmux', 'bash')
const path = (name: string) => join(cli.directory, name)
const text = (name: string) => (existsSync(path(name)) ? readFileSync(path(name), 'utf8') : '')
const countLines = (name: string, line: string) =>
  text(name)
    .split('\n')
    .filter((each) => each === line).length

/**
 * `counter.mjs LOG` logs each signal and input line, and exits on the line `exit N`. With `detached` it does not read
 * stdin, and exits with 5 once LOG.stop exists.
 */
writeFileSync(
  path('counter.mjs'),
  `import { appendFileSync, existsSync } from 'node:fs'
const [log, detached] = process.argv.slice(2)
const note = (text) => appendFileSync(log, text + '\\n')
for (const name of ['TERM', 'INT', 'HUP', 'QUIT', 'USR1', 'WINCH', 'CONT']) process.on('SIG' + name, () => note(name))
if (detached) setInterval(() => existsSync(log + '.stop') && process.exit(5), 50)
else {
  let unread = ''
  process.stdin.setEncoding('utf8').on('data', (data) => {
    const lines = (unread + data).split('\\n')
    unread = lines.pop()
    for (const line of lines) {
      note('read ' + line)
      if (line.startsWith('exit ')) process.exit(Number(line.slice(5)))
    }
  })
}
note('parent ' + process.ppid)
note('pid ' + process.pid)
`,
)

/** Starts the counter, waits until it is ready, and returns the name of its log. */
async function startCounter(shell: Terminal, key: string, more = ''): Promise<string> {
  const log = `${key}.log`
  shell.line(`holdfast run ${key} -- "$NODE" counter.mjs ${log} ${more}`)
  await eventually('the counter is up', () => text(log).includes('pid'), WITHIN_MS)
  return log
}
const waitForLog = (log: string, line: string) =>
  eventually(`${line} in ${log}`, () => countLines(log, line) > 0, WITHIN_MS)
/** The PID of the holdfast process whose command wrote this log. */
const holder = (log: string) => Number(/parent (\d+)/.exec(text(log))?.[1])

describe('full-screen programs', () => {
  test('vi can edit and save a file', needsCommands('tmux', 'bash', 'vi'), async () => {
    const shell = await terminal()
    shell.line('holdfast run edit -- vi -u NONE poem.txt')
    await shell.sees(/^~ *$/m)
    shell.type('ia line that was typed')
    await shell.sees(/a line that was typed/)
    shell.press('Escape')
    shell.line(':wq')
    assert.equal(await shell.prompt(), 0)
    assert.equal(text('poem.txt'), 'a line that was typed\n')
  })

  test('less reads the keyboard when stdin is a pipe', needsCommands('tmux', 'bash', 'less'), async () => {
    const shell = await terminal(80, 20)
    shell.line("seq -f 'line %g of it' 100 | holdfast run read-pipe -- less")
    await shell.sees(/^line 1 of it$/m)
    shell.press('Space')
    await shell.sees(/^line 38 of it$/m)
    shell.press('q')
    assert.equal(await shell.prompt(), 0)
  })
})

describe('keys that send signals', withTmux, () => {
  for (const [key, name] of [
    ['C-c', 'INT'],
    ['C-\\', 'QUIT'],
  ] as const) {
    test(`B210: ${key} reaches the command once, and its exit code is preserved`, async () => {
      const shell = await terminal()
      const log = await startCounter(shell, `once-${name}`)
      shell.press(key)
      await waitForLog(log, name)
      shell.line('go on')
      await waitForLog(log, 'read go on')
      shell.line('exit 9')
      assert.equal(await shell.prompt(), 9)
      assert.equal(countLines(log, name), 1)
    })
  }

  test('TERM sent to holdfast in the foreground reaches the command once', async () => {
    const shell = await terminal()
    const log = await startCounter(shell, 'foreground')
    process.kill(holder(log), 'SIGTERM')
    await waitForLog(log, 'TERM')
    shell.line('exit 0')
    assert.equal(await shell.prompt(), 0)
    assert.equal(countLines(log, 'TERM'), 1)
  })

  test('control: the counter detects a repeated signal', async () => {
    const shell = await terminal()
    const log = await startCounter(shell, 'twice')
    for (const times of [1, 2]) {
      shell.press('C-c')
      await eventually(`${times} in ${log}`, () => countLines(log, 'INT') === times)
    }
    shell.line('exit 0')
    assert.equal(await shell.prompt(), 0)
  })

  test('a command without handlers exits with 130 or 131', async () => {
    const shell = await terminal()
    for (const [key, code] of [
      ['C-c', 130],
      ['C-\\', 131],
    ] as const) {
      shell.line(`holdfast run ends -- sh -c 'ulimit -c 0; echo up; exec sleep 300'`)
      await shell.sees(/^up$/m)
      shell.press(key)
      assert.equal(await shell.prompt(), code)
      assert.equal(await shell.run('clear'), 0)
    }
  })

  const launchers = [
    ['dies of it', '', 130],
    ['exits at once', "process.on('SIGINT', () => process.exit(3))", 3],
    ['exits later with 130', "process.on('SIGINT', () => setTimeout(() => process.exit(130), 2000))", 130],
  ] as const
  for (const [index, [reaction, handler, code]] of launchers.entries())
    test(`after Ctrl-C, the key stays held for a program whose launcher ${reaction}`, async () => {
      const shell = await terminal()
      for (const name of ['log', 'finish']) rmSync(path(name), { force: true })
      const slow = slowProgram(cli)
      writeFileSync(
        path('launcher.cjs'),
        `${handler}\nrequire('node:child_process').spawn('sh', ['slow'], { stdio: 'inherit' })`,
      )
      shell.line(`holdfast run launched${index} -- "$NODE" launcher.cjs`)
      await slow.logged('started')
      // holdfast takes a process that is only just starting for one that a handler has started.
      await delay(500)
      shell.press('C-c')
      await shell.sees(KEEPING)
      assert.equal((await cli.run(['run', '-n', `launched${index}`, '--', 'true'])).code, 75)
      shell.press('C-c')
      await slow.logged('INT', 2)
      slow.finish()
      assert.equal(await shell.prompt(), code)
      assert.deepEqual(slow.log(), ['started', 'INT', 'INT', 'cleaned up'])
    })

  test('after an INT that reached only holdfast, a command that exits by itself may leave a process', async () => {
    const shell = await terminal()
    writeFileSync(path('server.cjs'), "console.log('pid ' + process.pid); setTimeout(() => {}, 300_000)")
    writeFileSync(
      path('unaware.cjs'),
      `require('node:fs').writeFileSync('unaware.log', 'parent ' + process.ppid)
      require('node:child_process').spawn(process.execPath, ['server.cjs'], { stdio: 'inherit' })
      setInterval(() => require('node:fs').existsSync('unaware.stop') && process.exit(0), 50)`,
    )
    shell.line('holdfast run unaware -- "$NODE" unaware.cjs')
    await shell.sees(/^pid \d+/m)
    const [pid] = pidsIn(shell.screen())
    await delay(500)
    process.kill(holder('unaware.log'), 'SIGINT')
    await delay(3_000)
    writeFileSync(path('unaware.stop'), '')
    assert.equal(await shell.prompt(), 0)
    await shell.sees(/left processes running/)
    assert.ok(tryKill(pid))
  })

  test("after Ctrl-C, holdfast does not wait for a shell's background process, which ignores it", async () => {
    const shell = await terminal()
    shell.line(`holdfast run ignoring -c 'sh -c "echo pid \\$\\$; exec sleep 300" & wait'`)
    await shell.sees(/^pid \d+/m)
    const [pid] = pidsIn(shell.screen())
    shell.press('C-c')
    assert.equal(await shell.prompt(), 130)
    assert.ok(tryKill(pid))
  })

  test('after Ctrl-C, holdfast does not wait for a process that a trap starts', async () => {
    const shell = await terminal()
    const serve = "serve() { sh -c 'echo pid $$; exec sleep 300'; true; }"
    writeFileSync(path('trapping'), `${serve}; trap 'serve &' EXIT; echo up; sleep 300`)
    shell.line('holdfast run trapping -- bash trapping')
    await shell.sees(/^up$/m)
    shell.press('C-c')
    assert.equal(await shell.prompt(), 130)
    await shell.sees(/pid \d+$/m)
    assert.ok(tryKill(Number(/pid (\d+)$/m.exec(shell.screen())[1])))
  })

  test("after Ctrl-C, holdfast does not wait for a process that has left the terminal's foreground group", async () => {
    const shell = await terminal()
    writeFileSync(path('daemon'), 'echo pid $$; exec sleep 300')
    writeFileSync(
      path('leaving.cjs'),
      `require('node:child_process').spawn('sh', ['daemon'], { stdio: 'inherit' })
      setInterval(() => require('node:fs').existsSync('leave') && process.exit(0), 50)`,
    )
    shell.line('holdfast run leaving -- timeout 300 "$NODE" leaving.cjs')
    await shell.sees(/^pid \d+/m)
    const [pid] = pidsIn(shell.screen())
    await delay(500)
    shell.press('C-c')
    await shell.sees(/\^C/)
    await delay(500)
    writeFileSync(path('leave'), '')
    assert.equal(await shell.prompt(), 0)
    assert.ok(tryKill(pid))
  })

  test('Ctrl-C breaks out of a shell loop', async () => {
    const shell = await terminal()
    shell.line('while :; do echo round >> rounds; holdfast run loop -- sh -c "echo up >> rounds; exec sleep 60"; done')
    await eventually('the command runs', () => countLines('rounds', 'up') === 1, WITHIN_MS)
    shell.press('C-c')
    assert.equal(await shell.prompt(), 130)
    assert.equal(countLines('rounds', 'round'), 1)
  })

  test('Ctrl-C ends a wait with 130', async () => {
    const shell = await terminal()
    const other = cli.start(['run', 'taken', '--', 'sh', '-c', 'echo up; sleep 300'])
    await other.waitForOutput(/up/)
    shell.line('holdfast run taken -- true')
    await shell.sees(/held by/)
    shell.press('C-c')
    assert.equal(await shell.prompt(), 130)
    other.process.kill('SIGTERM')
    assert.equal((await other.ended).code, 143)
  })
})

/** Presses Ctrl-Z while holding the write lock. A job that is stopped inside a write would keep the file locked. */
async function suspend(shell: Terminal): Promise<void> {
  const database = openRaw(cli.db)
  try {
    database.exec('PRAGMA busy_timeout = 20000; BEGIN IMMEDIATE')
    shell.press('C-z')
    assert.equal(await shell.prompt(), 148)
  } finally {
    database.close()
  }
}

describe('job control', withTmux, () => {
  test('Ctrl-Z stops the job, fg continues it: the lease is held, input works', async () => {
    const shell = await terminal()
    const log = await startCounter(shell, 'job')
    const pid = Number(/pid (\d+)/.exec(text(log))?.[1])
    await suspend(shell)
    await eventually('the command is stopped', () => stateOf(pid) === 'T')
    assert.equal(stateOf(holder(log)), 'T')
    assert.equal(await shell.run('jobs'), 0)
    await shell.sees(/\[1\]\+ +Stopped +holdfast run job/)
    assert.equal((await cli.run(['run', '-n', 'job', '--', 'true'])).code, 75)
    shell.line('fg')
    await waitForLog(log, 'CONT')
    shell.line('typed after fg')
    await waitForLog(log, 'read typed after fg')
    shell.line('exit 3')
    assert.equal(await shell.prompt(), 3)
    assert.equal(countLines(log, 'CONT'), 1)
    assert.equal((await cli.run(['show', 'job'])).code, 1)
  })

  test('a waiting run can be suspended and resumed', async () => {
    const shell = await terminal()
    const other = cli.start(['run', 'awaited', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await other.waitForOutput(/up/)
    shell.line('holdfast run awaited -- echo ran')
    await shell.sees(/held by/)
    await suspend(shell)
    other.process.stdin?.end()
    assert.equal((await other.ended).code, 0)
    shell.line('fg')
    assert.equal(await shell.prompt(), 0)
    await shell.sees(/^ran$/m)
  })

  test('bg continues it in the background, and wait gives its exit code', async () => {
    const shell = await terminal()
    const log = await startCounter(shell, 'bg', 'detached')
    await suspend(shell)
    assert.equal(await shell.run('bg'), 0)
    await waitForLog(log, 'CONT')
    writeFileSync(path(`${log}.stop`), '')
    assert.equal(await shell.run('wait %1'), 5)
  })

  test('a background job that reads from the terminal is stopped, and fg lets it read', async () => {
    const shell = await terminal()
    const script = 'echo pid $$ > reads.pids; read -r word; echo "got $word"; exit 4'
    assert.equal(await shell.run(`holdfast run reads -- sh -c '${script}' &`), 0)
    await eventually('it is up', () => pidsIn(text('reads.pids')).length === 1, WITHIN_MS)
    await eventually('it is stopped', () => stateOf(pidsIn(text('reads.pids'))[0] ?? 0) === 'T')
    shell.line('fg')
    shell.line('something')
    assert.equal(await shell.prompt(), 4)
    await shell.sees(/^got something$/m)
  })

  for (const [what, kill, name] of [
    ['kill -TERM to holdfast', 'kill -TERM $!', 'TERM'],
    ['kill -INT to holdfast', 'kill -INT $!', 'INT'],
    ['kill -HUP to holdfast', 'kill -HUP $!', 'HUP'],
  ] as const) {
    test(`a background job gets a signal once: ${what}`, async () => {
      const shell = await terminal()
      const key = what.replace(/\W+/g, '-')
      const log = `${key}.log`
      await shell.run(`holdfast run ${key} -- "$NODE" counter.mjs ${log} detached &`)
      await eventually('the counter is up', () => text(log).includes('pid'), WITHIN_MS)
      await shell.run(kill)
      await waitForLog(log, name)
      // Signals are forwarded in order, so any duplicate arrives before this one.
      process.kill(holder(log), 'SIGUSR1')
      await waitForLog(log, 'USR1')
      writeFileSync(path(`${log}.stop`), '')
      assert.equal(await shell.run('wait %1'), 5)
      assert.equal(countLines(log, name), 1)
    })
  }

  test('kill %1 ends a background job', async () => {
    const shell = await terminal()
    for (const [kill, code] of [
      ['kill %1', 143],
      ['kill -INT %1', 130],
      ['kill -HUP %1', 129],
    ] as const) {
      await shell.run(`holdfast run --quiet ended -- sh -c 'echo pid $$ > ended.pids; exec sleep 300' &`)
      await eventually('it is up', () => pidsIn(text('ended.pids')).length === 1, WITHIN_MS)
      assert.equal(await shell.run(kill), 0)
      assert.equal(await shell.run('wait %1'), code, kill)
      assert.deepEqual(pidsIn(text('ended.pids')).filter(alive), [])
      writeFileSync(path('ended.pids'), '')
    }
  })

  test('a job suspended past its TTL is dead before the next holder starts, and fg gives 76', async () => {
    const shell = await terminal()
    writeFileSync(
      path('family.sh'),
      `echo pid $$ >> family.pids
       sleep 300 & echo pid $! >> family.pids
       setsid sh -c 'echo pid $$ >> family.pids; while :; do date +%s%N >> family.tick; sleep 0.03; done' &
       wait`,
    )
    shell.line('holdfast run --ttl 5s slept -- sh family.sh')
    await eventually(
      'the process tree has started',
      () => pidsIn(text('family.pids')).length === 3 && existsSync(path('family.tick')),
    )
    await suspend(shell)
    const next = await cli.run(['run', 'slept', '--', 'date', '+%s%N'])
    assert.equal(next.code, 0)
    assert.deepEqual(pidsIn(text('family.pids')).filter(alive), [])
    const lastTick = BigInt(text('family.tick').trim().split('\n').at(-1) ?? '')
    assert.ok(lastTick < BigInt(next.stdout), 'the old holder wrote while the next one had the key')
    shell.line('fg')
    assert.equal(await shell.prompt(), 76)
  })
})

function stateOf(pid: number): string {
  const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
  return stat.slice(stat.lastIndexOf(')') + 2, stat.lastIndexOf(')') + 3)
}

describe('the terminal itself', withTmux, () => {
  test('a password prompt hides its input and restores the modes', async () => {
    const shell = await terminal()
    const before = await shell.modes()
    shell.line(`holdfast run password -- bash -c 'read -rsp "Password: " p; echo; echo "$p" > password.txt'`)
    await shell.sees(/^Password:/m)
    shell.line('swordfish')
    assert.equal(await shell.prompt(), 0)
    assert.equal(text('password.txt'), 'swordfish\n')
    assert.doesNotMatch(shell.screen(), /swordfish/)
    assert.equal(await shell.modes(), before)
  })

  test('a program can prompt on /dev/tty, as sudo and ssh do', needsCommands('python3'), async () => {
    const shell = await terminal()
    const script = `import getpass, sys; open("getpass.txt", "w").write(getpass.getpass("Secret: ") + sys.stdin.read())`
    shell.line(`echo piped | holdfast run getpass -- python3 -c '${script}'`)
    await shell.sees(/^Secret:/m)
    shell.line('swordfish')
    assert.equal(await shell.prompt(), 0)
    assert.equal(text('getpass.txt'), 'swordfishpiped\n')
    assert.doesNotMatch(shell.screen(), /swordfish/)
  })

  for (const [what, line] of [
    ['a terminal', 'holdfast run dev-tty -- sh tty.sh'],
    ['a pipe', 'echo piped | holdfast run dev-tty -- sh tty.sh'],
    ['a file', 'holdfast run dev-tty -- sh tty.sh < tty.sh'],
    ['closed', 'holdfast run dev-tty -- sh tty.sh <&-'],
    ['a terminal, stdout and stderr are files', 'holdfast run dev-tty -- sh tty.sh > out.txt 2> err.txt'],
  ] as const) {
    test(`the command can open /dev/tty when stdin is ${what}`, async () => {
      const shell = await terminal()
      writeFileSync(
        path('tty.sh'),
        'echo ready > /dev/tty; read -r word < /dev/tty; echo "got $word" > tty.txt; exit 6',
      )
      shell.line(line)
      await shell.sees(/^ready$/m)
      shell.line(`typed beside ${what}`)
      assert.equal(await shell.prompt(), 6)
      assert.equal(text('tty.txt'), `got typed beside ${what}\n`)
    })
  }

  for (const [what, before] of [
    ['a terminal', ''],
    ['a pipe', 'sleep 300 |'],
  ] as const) {
    test(`Ctrl-C and Ctrl-Z reach the command once when stdin is ${what}`, async () => {
      const shell = await terminal()
      const log = `keys-${what.replace(' ', '-')}.log`
      shell.line(`${before} holdfast run keys -- "$NODE" counter.mjs ${log} detached`)
      await eventually('the counter is up', () => text(log).includes('pid'), WITHIN_MS)
      await suspend(shell)
      shell.line('fg')
      await waitForLog(log, 'CONT')
      shell.press('C-c')
      await waitForLog(log, 'INT')
      process.kill(holder(log), 'SIGUSR1')
      await waitForLog(log, 'USR1')
      writeFileSync(path(`${log}.stop`), '')
      assert.equal(await shell.prompt(), 5)
      assert.equal(countLines(log, 'CONT'), 1)
      assert.equal(countLines(log, 'INT'), 1)
    })
  }

  test('a resize reaches the command once', async () => {
    const shell = await terminal(90, 20)
    const log = await startCounter(shell, 'size')
    shell.resize(70, 25)
    await waitForLog(log, 'WINCH')
    shell.line('exit 0')
    assert.equal(await shell.prompt(), 0)
    assert.equal(countLines(log, 'WINCH'), 1)
    shell.line(`holdfast run size -- sh -c 'stty size'`)
    await shell.sees(/^25 70$/m)
    assert.equal(await shell.prompt(), 0)
  })

  test('a lost lease kills the whole tree and restores the modes of the terminal', async () => {
    const shell = await terminal()
    const before = await shell.modes()
    writeFileSync(path('raw.sh'), `stty raw -echo\n${PROCESS_TREE}`)
    shell.line('holdfast run --ttl 4s raw -- sh raw.sh > raw.pids')
    await eventually('the tree has started', () => pidsIn(text('raw.pids')).length === 4)
    assert.equal((await cli.run(['revoke', '--force', '--yes', 'raw'])).code, 0)
    assert.equal(await shell.prompt(), 76)
    assert.deepEqual(pidsIn(text('raw.pids')).filter(alive), [])
    assert.equal(await shell.modes(), before)
    // Control: the comparison detects a changed mode.
    assert.equal(await shell.run('stty -ixon'), 0)
    assert.notEqual(await shell.modes(), before)
  })

  describe('a background job that exits while the foreground program is in raw mode', () => {
    /** Returns the foreground program's terminal modes before and after the job exits. */
    async function modesInFront(job: string): Promise<[string, string]> {
      const shell = await terminal()
      for (const each of ['up', 'stop', 'go']) rmSync(path(`front.${each}`), { force: true })
      await shell.run(`${job} &`)
      await eventually('it is up', () => existsSync(path('front.up')), WITHIN_MS)
      const own = 'stty raw -echo; stty -g > front.before; touch front.stop'
      shell.line(`${own}; while [ ! -e front.go ]; do sleep 0.05; done; stty -g > front.after; stty sane`)
      const pid = Number(text('front.up'))
      await eventually('the job has ended', () => existsSync(path('front.stop')) && !alive(pid), WITHIN_MS)
      writeFileSync(path('front.go'), '')
      assert.equal(await shell.prompt(), 0)
      return [text('front.before'), text('front.after')]
    }

    test('holdfast leaves the modes unchanged', async () => {
      const command =
        'echo $PPID > front.up.new; mv front.up.new front.up; while [ ! -e front.stop ]; do sleep 0.05; done'
      const [before, after] = await modesInFront(`holdfast run behind -- sh -c '${command}'`)
      assert.equal(after, before)
    })

    test('control: a plain Node.js program resets the modes', async () => {
      const program =
        'const fs = require("fs"); fs.writeFileSync("front.up", String(process.pid)); ' +
        'setInterval(() => fs.existsSync("front.stop") && process.exit(0), 50)'
      const [before, after] = await modesInFront(`"$NODE" -e '${program}'`)
      assert.notEqual(after, before)
    })
  })

  test('closing the terminal ends all processes and frees the key', async () => {
    const shell = await terminal()
    shell.line(
      "holdfast run closed -- sh -c 'echo parent $PPID > closed.pids; echo pid $$ >> closed.pids; " +
        "sleep 300 & echo pid $! >> closed.pids; wait'",
    )
    await eventually('both processes have started', () => pidsIn(text('closed.pids')).length === 2, WITHIN_MS)
    const pids = [...pidsIn(text('closed.pids')), holder('closed.pids')]
    shell.close()
    await eventually('all have ended', () => !pids.some(alive))
    assert.equal((await cli.run(['show', 'closed'])).code, 1)
  })

  test('closing the terminal sends HUP to a background job once', async () => {
    const shell = await terminal()
    const log = 'hung-up.log'
    await shell.run(`holdfast run hung-up -- "$NODE" counter.mjs ${log} detached &`)
    await eventually('the counter is up', () => text(log).includes('pid'), WITHIN_MS)
    shell.close()
    await waitForLog(log, 'HUP')
    process.kill(holder(log), 'SIGUSR1')
    await waitForLog(log, 'USR1')
    assert.equal(countLines(log, 'HUP'), 1)
    writeFileSync(path(`${log}.stop`), '')
  })
})
