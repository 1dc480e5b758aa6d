/** Crontabs that would run wrongly on this host, and correct ones that resemble them. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { isolatedLinuxTest } from '../../support/cli/fixture.js'

const inTokyo = { env: { TZ: 'Asia/Tokyo' } }
const MISTAKES = [
  ['# holdfast: max-hold=1\n@hourly true', /line 1: "max-hold" has an invalid value.*with a unit/],
  ['SHELL=/missing/bash\n@hourly true', /line 2: .*shell \/missing\/bash, which is missing.*correct SHELL/],
  ['SHELL=missing-shell\n@reboot true', /line 2: .*shell missing-shell, which is missing/],
  ['@hourly nobody /bin/true', /line 1: "nobody" is a user.*--system/],
  ['0 9 * * * true', /line 1: no time zone.*--time-zone Asia\/Tokyo.*--time-zone UTC keeps today's times/],
] as const

const write = (cli, text: string) => writeFileSync(join(cli.directory, 'tab'), `${text}\n`)
const argsOf = (cli, ...flags: string[]) => ['cron', `--store=sqlite:${cli.db}`, '--file=tab', ...flags]

isolatedLinuxTest('a wrong crontab is refused at the start and in a dry run', async (cli) => {
  for (const [text, pattern] of MISTAKES) {
    write(cli, text)
    for (const flags of [['--dry-run'], []]) {
      const { code, stderr } = await cli.run(argsOf(cli, ...flags), inTokyo)
      assert.equal(code, 64, stderr)
      assert.match(stderr, pattern)
    }
  }
  assert.ok(!existsSync(cli.db))
})

isolatedLinuxTest('a dry run refuses a TTL that the start would refuse, and does not connect', async (cli) => {
  const directory = join(cli.directory, 'unused')
  const dryRun = (flags: string[], env = {}) => cli.run(['cron', '--dry-run', ...flags, 'k', '@daily'], { env })
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  let connections = 0
  await once(server.on('connection', () => connections++).unref(), 'listening')
  const url = `zookeeper://127.0.0.1:${(server.address() as AddressInfo).port}`
  for (const [flags, code, pattern] of [
    [[`--store=${url}`, '--ttl=1m'], 64, /--ttl must be between .* on zookeeper.*max-ttl/],
    [['--ttl=5s', '--grace=1m'], 64, /--grace/],
    [[`--store=${url}?max-ttl=90s`, '--ttl=1m'], 0, /^$/],
    [[`--store=${url}?max-ttl=5s`], 64, /--ttl must be between/],
    [[`--store=sqlite:${directory}/leases.db`, '--ttl=1m'], 0, /^$/],
  ] as const) {
    const result = await dryRun([...flags])
    assert.equal(result.code, code, result.stderr)
    assert.match(result.stderr, pattern)
  }
  // The service may have another environment.
  const inherited = await dryRun(['--ttl=1m', '--strict'], { HOLDFAST_STORE: url })
  assert.equal(inherited.code, 0)
  assert.match(inherited.stderr, /would not start on the store in HOLDFAST_STORE: --ttl must be between/)
  assert.equal((await dryRun([], { HOLDFAST_STORE: 'nonsense' })).code, 0)
  server.close()
  assert.deepEqual([connections, existsSync(directory)], [0, false])
})

isolatedLinuxTest('a reload refuses a wrong crontab, and the previous jobs go on', async (cli) => {
  write(cli, 'SHELL=sh\n* * * * * * echo tick')
  const replica = cli.start(argsOf(cli), inTokyo)
  await replica.waitForOutput(/^tick$/m)
  for (const [text, pattern] of MISTAKES) {
    write(cli, text)
    replica.process.kill('SIGHUP')
    await replica.waitForOutput(new RegExp(`keeps the previous jobs: tab, ${pattern.source}`))
  }
  await replica.waitForOutput(new RegExp(`(?:tick\n){${replica.stdout().split('\n').length + 1}}`))
  replica.process.kill('SIGTERM')
  assert.equal(await replica.exited, 0)
})

isolatedLinuxTest('naming the zone UTC keeps the keys and times of a crontab without names', async (cli) => {
  write(cli, '0 9 1 1 * report\n0 10 1 1 * report\n@reboot report')
  const before = await cli.run(argsOf(cli, '--dry-run'), { env: { TZ: 'UTC' } })
  const after = await cli.run(argsOf(cli, '--dry-run', '--time-zone=UTC'), inTokyo)
  assert.deepEqual([before.code, after.code, after.stdout], [0, 0, before.stdout])
  write(cli, '*/5 * * * * a\n@every 1d b\nCRON_TZ=Europe/Berlin\n0 9 * * * c')
  assert.equal((await cli.run(argsOf(cli, '--dry-run'), inTokyo)).code, 0)
})

isolatedLinuxTest('a dry run warns of each nested call that would be refused, and of no other', async (cli) => {
  const [OWN, NAMESPACE] = ['own key', '--namespace default']
  // Each line has its warning without a namespace, and then in the namespace "eu". KEY is the job's name.
  const LINES = [
    ['@hourly holdfast run -n -E 0 KEY -- true', OWN, NAMESPACE],
    [`@hourly cd / && A=1 /usr/bin/holdfast run 'KEY' -c "a; b" 2>&1`, OWN, NAMESPACE],
    ['@hourly holdfast run --namespace=eu KEY -- true', undefined, OWN],
    ['@hourly holdfast run --namespace default KEY -- true', OWN],
    [`@hourly holdfast run --store sqlite:${cli.db} KEY -- true`, OWN],
    ['@hourly holdfast run --label KEY other -- echo --namespace eu', undefined, NAMESPACE],
    ['@hourly holdfast run --limit 2 KEY -- true', undefined, NAMESPACE],
    ['@hourly HOLDFAST_STORE=sqlite:other.db holdfast run KEY -- true', undefined, NAMESPACE],
    ['@reboot holdfast run KEY -- true', undefined, NAMESPACE],
    ['@hourly holdfast run --store sqlite:other.db KEY -- true'],
    ['@hourly holdfast run $OPTIONS KEY -- true'],
    ['@hourly ssh host holdfast run KEY -- true'],
    ["@hourly echo 'a; holdfast run KEY -- true' # b; holdfast run KEY -- true"],
    ['@hourly holdfast show KEY'],
  ]
  write(cli, LINES.map(([line], index) => `# name: KEY\n${line}`.replaceAll('KEY', `job${index}`)).join('\n'))
  for (const [column, flags] of [[], ['--namespace=eu']].entries()) {
    const { code, stderr } = await cli.run(argsOf(cli, '--dry-run', '--strict', '--time-zone=UTC', ...flags))
    const expected = LINES.flatMap(([, ...warnings], index) =>
      warnings[column] ? `${2 * index + 2} ${warnings[column]}` : [],
    )
    const found = [...stderr.matchAll(/tab, line (\d+): (?:.*(own key|--namespace default))?/g)]
    assert.deepEqual([code, found.map(([, line, warning]) => `${line} ${warning}`)], [1, expected], stderr)
  }
})
