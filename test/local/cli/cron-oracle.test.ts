/** Gives the same commands to Debian's cron and to `cron --file`, and compares the files that they write. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isolatedTest, MAIN } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'
import { until } from '../../support/waiting/until.js'

/** Each writes to the file OUT, and ends it with a line END. */
const capture = (script: string, input = '') => `{ ${script}; echo END; } >OUT ${input}`
const COMMANDS = {
  quoting: capture(String.raw`printf '[\%s]' 'a  b' "$A" "$B" \\\\ \# "$LOGNAME" "$SHELL"`),
  blank: capture('echo "[$C]"'),
  directory: capture('[ . -ef "$HOME" ]; echo $?'),
  input: capture('read a; echo "[$a]"; cat', String.raw`%one%%5\% \\ two`),
  empty: capture('cat; cat /dev/stdin; echo $?; [ -t 0 ]; echo $?'),
  piped: capture('cat | cat /dev/stdin', '%text'),
  path: capture('cat /dev/stdin', '%text'),
  output: `echo a >&2 && echo c >/dev/stdout && echo d >/dev/stderr && echo e >/dev/fd/1; ${capture('echo $?')}`,
  background: `${capture('sleep 1')}&`,
  nohup: `nohup sh -c '${capture('sleep 1')}' &`,
  substitution: `bash -c 'seq 3000 > >(${capture('sleep 1; cksum')})'`,
}
const UNSHARE = ['--mount', '--propagation=private', '--pid', '--kill-child']
/** Hides the host's crontabs. With an empty /run, cron starts the lines with `@reboot` at once. */
const CRON = `for path in /run /var/spool/cron /etc/cron.d; do mount -t tmpfs -o mode=755 none $path; done
mount --bind system-tab /etc/crontab; exec /usr/sbin/cron -f`
const canRun = existsSync('/usr/sbin/cron') && spawnSync('unshare', [...UNSHARE, 'true']).status === 0

const SETUPS = [
  { name: 'by default, into a pipe', shell: '"$@" 2>&1 | cat >&2' },
  { name: 'by default, into a socket', shell: 'exec "$@"' },
  { name: 'with --prefix-output', shell: 'exec "$@" --prefix-output' },
]

for (const { name, shell } of SETUPS)
  isolatedTest(
    `commands have the effects that they have under Debian's cron, ${name}`,
    async (cli) => {
      const jobs = Object.entries(COMMANDS).map(([key, command]) => [key, command.replace('OUT', key)])
      const head = (home: string) => {
        mkdirSync(join(cli.directory, home))
        return `MAILTO=""\nHOME=${join(cli.directory, home)}\nA=" a"\nC="c "\nB = $A ~ # b\n`
      }
      const effects = async (home: string) => {
        const read = (key: string) => readFileSync(join(cli.directory, home, key), { encoding: 'utf8', flag: 'a+' })
        await until(`${home} has run every job`, async () => jobs.every(([key]) => read(key).endsWith('END\n')), 60_000)
        return Object.fromEntries(jobs.map(([key]) => [key, read(key)]))
      }
      const lines = jobs.map(([, command]) => `@reboot root ${command}\n`)
      writeFileSync(join(cli.directory, 'system-tab'), head('cron') + lines.join(''), { mode: 0o644 })
      const cron = cli.spawn('unshare', [...UNSHARE, 'sh', '-ec', CRON])
      const expected = await effects('cron').finally(() => cron.process.kill('SIGKILL'))
      await crontabDueNow(cli, Object.fromEntries(jobs), head('holdfast'))
      const replica = cli.spawn('unshare', [
        ...UNSHARE,
        '--mount-proc',
        'sh',
        '-c',
        shell,
        'sh',
        process.execPath,
        MAIN,
        'cron',
        '--file=tab',
      ])
      // The reference lists these differences.
      assert.equal(expected.blank, '[c]\nEND\n')
      assert.equal(expected.path, 'text\nEND\n')
      assert.deepEqual(await effects('holdfast'), { ...expected, blank: '[c ]\nEND\n', path: 'END\n' })
      assert.doesNotMatch(replica.stderr(), /reopens holdfast's output/)
      assert.match(replica.stderr(), /keeps its final blanks.*the input after % is a socket/s)
    },
    { skip: !canRun && "needs Debian's cron, and the right to create a mount namespace" },
  )
