/** Like `cli.test.ts`, for the patterns, jobs, `tune` and `torture`. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { freePort } from '../../lab/torture/servers/ports.js'
import { until } from '../support/waiting/until.js'
import { compare, Recorder, sharingOneStore } from './cli-recorder.js'
import { fieldFacts, metricFacts } from './snapshot.js'
import { BOTH_ORDERS, current, handovers, previous, releasesSince } from './versions.js'

/** A long period, so that its end is very unlikely to fall within a test. */
const ONCE = '--once-per 24d'

async function detachedLease(cli: Recorder): Promise<void> {
  const { owner } = JSON.parse(await cli.expect(0, 'acquire --json --ttl 10m k'))
  const env = { HOLDFAST_OWNER: owner }
  await cli.expect(75, 'acquire -n --ttl 10s k')
  await cli.expect(64, 'renew k')
  await cli.expect(0, 'renew --json --ttl 20m k', { env })
  await cli.expect(0, 'release --json k', { env })
  for (const command of ['renew', 'release']) await cli.expect(76, `${command} k --json`, { env })
}

async function election(cli: Recorder): Promise<void> {
  await cli.expect(1, 'leader k --json')
  await cli.expect(127, 'elect --json-log log k -- ./missing')
  const port = await freePort()
  const leader = await cli.lead('--json-log', 'log', '--label', 'one', '--metrics-listen', `${port}`)
  await cli.expect(0, 'leader --json k')
  cli.facts.push((await cli.expect(0, 'leader k')).replace(/\d+/, 'FENCE'))
  cli.facts.push(...metricFacts(await (await fetch(`http://127.0.0.1:${port}/metrics`)).text()))
  const follower = cli.start('leader --follow --json k'.split(' '))
  await follower.waitForOutput(/one/)
  leader.process.kill('SIGTERM')
  await follower.waitForOutput(/^null$/m)
  follower.process.kill('SIGTERM')
  const [stopped, followed] = await Promise.all([leader.ended, follower.ended])
  cli.facts.push(`leader stopped: ${stopped.code} ${stopped.signal}`)
  cli.facts.push(`follower stopped: ${followed.code} ${followed.signal}`)
  for (const line of follower.stdout().trim().split('\n')) cli.facts.push(...fieldFacts('follow', JSON.parse(line)))
  cli.recordLog()
}

async function slotsAndPermits(cli: Recorder): Promise<void> {
  await cli.expect(0, `run --json-log log ${ONCE} k -- true`)
  await cli.expect(75, `run --json-log log ${ONCE} k -- true`)
  await cli.expect(9, `run -E 9 ${ONCE} k -- true`)
  // The stray quotation mark puts a warning in the log.
  await cli.expect(0, 'run --json-log log --namespace n" k -- true')
  const holder = await cli.hold()
  cli.facts.push(await cli.expect(0, 'run --json-log log -n --limit 2 k -- printenv HOLDFAST_KEY'))
  await cli.expect(75, 'run --json-log log -n --limit 1 k -- true')
  holder.process.stdin?.end()
  await holder.ended
  cli.recordLog()
}

async function jobs(cli: Recorder): Promise<void> {
  await cli.expect(1, 'history --json k')
  await cli.expect(0, `run ${ONCE} --overdue-after 24d --retain 60d k -- true`)
  await cli.expect(0, 'jobs --check')
  await cli.expect(1, 'run --slot a --retry failing -- false')
  await cli.expect(1, 'jobs --check --json')
  cli.facts.push(...metricFacts(await cli.expect(0, 'jobs --metrics')))
  await cli.expect(0, 'history --json k')
  await cli.expect(0, 'history --clear k')
  const cron = cli.start(['cron', '--json-log', 'log', 'c', '* * * * * *', '--', 'env'])
  await cli.logged('released')
  cron.process.kill('SIGTERM')
  const { stdout } = await cron.ended
  cli.facts.push(...(stdout.match(/^HOLDFAST_(?:ATTEMPT=.*|PLANNED_AT=.*)/gm) ?? []).map((v) => v.replace(/\d/g, '0')))
}

async function jobControl(cli: Recorder): Promise<void> {
  const cron = cli.start(['cron', '--on-failure', 'env >draft; mv draft hook', 'k', '@yearly', '--', 'false'])
  await until('the job is registered', async () => (await cli.run(['history', 'k'])).code === 0, 30_000)
  await cli.expect(0, 'pause --json --for 1h --reason upgrade k')
  cli.facts.push(...metricFacts(await cli.expect(0, 'jobs --metrics')))
  await cli.expect(1, 'trigger --json --wait 1m k')
  await cli.expect(0, 'history --json k')
  await cli.expect(0, 'resume --json k')
  await until('the hook has run', async () => cli.read('hook') !== '')
  cron.process.kill('SIGTERM')
  cli.facts.push(`stopped: ${(await cron.ended).code}`, `no job: ${(await cli.run(['pause', 'other'])).code}`)
  cli.facts.push(...cli.read('hook').match(/^HOLDFAST_(?:(?:KEY|OUTCOME|EXIT_CODE|ATTEMPT)=.*|\w+)/gm))
}

/** A job whose key changed would run beside its former self during an upgrade. */
async function crontabKeys(cli: Recorder): Promise<void> {
  const commands = [
    '/usr/local/bin/backup --all',
    'cd /srv && ./report.sh  >>log 2>&1 # monthly',
    'LEVEL=2 nice "my program"\t\u00e9 ',
    'date +\\%F \\\\',
    'cat -n%first line%second line',
    '(true)',
    'x'.repeat(200),
  ]
  for (const [flag, user] of [
    ['', ''],
    [' --system', `${userInfo().username} `],
  ]) {
    const lines = commands.map((command, minute) => `${minute} 2 * * * ${user}${command}`)
    const named = ['CRON_TZ=Asia/Tokyo', '# name: weekly', `@weekly ${user}true`, `@daily ${user}true`]
    lines.push('# holdfast: any text', '## holdfast: retries=many', `*/60 */24 */31 */12 * ${user}echo "5%"`)
    if (!user) lines.push('*/2 * * * * * *  echo year', '0 3 * * * -n true', '0 0 * * */7 week')
    writeFileSync(join(cli.directory, 'crontab'), [...lines, ...named].join('\n'))
    const rows = (await cli.expect(0, `cron --dry-run --file crontab${flag}`)).trim().split('\n').slice(1)
    cli.facts.push(...rows.map((row) => row.split(/ {2,}/).slice(0, 3).join(' ') + flag))
  }
}

async function strictDryRun(cli: Recorder): Promise<void> {
  const lines = ['# name: poll', '# holdfast: max-hold=1h skip-while-running', '@every 45m ./poll.sh', '']
  writeFileSync(join(cli.directory, 'crontab'), lines.join('\n'))
  const [, row] = (await cli.expect(0, 'cron --dry-run --strict --file crontab')).split('\n')
  cli.facts.push(row.split(/ {2,}/).slice(0, 3).join(' '))
  writeFileSync(join(cli.directory, 'crontab'), '@daily true\n')
  await cli.expect(1, 'cron --dry-run --strict --file crontab')
  for (const [mistake, text] of Object.entries({
    'an invalid setting': '# holdfast: retries=many\n@hourly true',
    'a missing shell': 'SHELL=/missing/sh\n@hourly true',
    'a user column': '@hourly nobody /bin/true',
    'no zone': '@daily true',
  })) {
    writeFileSync(join(cli.directory, 'crontab'), `${text}\n`)
    const { code } = await cli.run(['cron', '--dry-run', '--file', 'crontab'], { env: { TZ: 'Asia/Tokyo' } })
    cli.facts.push(`a crontab with ${mistake}: ${code}`)
  }
}

async function stopAndDashboard(cli: Recorder): Promise<void> {
  writeFileSync(join(cli.directory, 'crontab'), '# name: k\n@yearly echo up; exec sleep 300\n')
  writeFileSync(join(cli.directory, 'password'), 'secret\n')
  const port = await freePort()
  const cron = cli.start(`cron --record-output --metrics-listen ${port} --file crontab`.split(' '))
  await until('the job is registered', async () => (await cli.run(['history', 'k'])).code === 0, 30_000)
  cli.facts.push(`nothing to stop: ${(await cli.run(['stop', 'k'])).code}`)
  await cli.expect(0, 'trigger k')
  await cron.waitForOutput(/^up$/m)
  await cli.expect(0, 'stop --json --wait 1m k')
  const hasOutput = async () => (await cli.run(['history', '--json', 'k'])).stdout.includes('"message"')
  await until('the output is recorded', hasOutput, 30_000)
  await cli.expect(0, 'history --json k')

  const dashboard = cli.start(`dashboard --password-file password --listen ${await freePort()}`.split(' '))
  const [served] = await dashboard.waitForOutput(/http:\/\/[\d.:]+(?=\/)/)
  for (const [name, origin] of Object.entries({ dashboard: served, cron: `http://127.0.0.1:${port}` })) {
    await until(`${name} is ready`, async () => (await fetch(`${origin}/readyz`)).ok)
    for (const path of ['/healthz', '/metrics'])
      cli.facts.push(`${name} ${path}: ${(await fetch(origin + path)).status}`)
  }
  const metrics = await fetch(`${served}/metrics`, { headers: { authorization: `Basic ${btoa('ana:secret')}` } })
  cli.facts.push(...metricFacts(await metrics.text()))
  for (const each of [cron, dashboard]) each.process.kill('SIGTERM')
  cli.facts.push(`stopped: ${await cron.exited} ${await dashboard.exited}`)
}

async function withdrawal(cli: Recorder): Promise<void> {
  await cli.hold()
  const cron = cli.start(['cron', 'k', '@yearly', '--', 'true'])
  await until('the job is registered', async () => (await cli.run(['history', 'k'])).code === 0, 30_000)
  await cli.expect(0, 'trigger k')
  await cli.expect(0, 'stop --cancel-triggers --json k')
  cron.process.kill('SIGTERM')
  await cron.ended
}

async function schema(cli: Recorder): Promise<void> {
  for (const scheme of ['postgres', 'mysql']) {
    const sql = await cli.expect(0, `schema --json --store ${scheme}://app@127.0.0.1/shop?locks=table`)
    cli.facts.push(...sql.match(/(?<=create table if not exists )[^ (]+/gi).map((table) => `${scheme} ${table}`))
  }
}

async function tune(cli: Recorder): Promise<void> {
  await cli.expect(0, 'tune --json --duration 100ms')
  await cli.expect(1, 'tune --json --failover 1ms -- node -e 0')
  await cli.expect(1, 'tune --json -- false')
}

const TORTURE = 'torture --json --launch sqlite --cycles 2 --seed 1 --faults kill-holder --workloads lease'

async function torture(cli: Recorder): Promise<void> {
  await cli.expect(0, TORTURE)
}

async function tortureHistory(cli: Recorder): Promise<void> {
  await cli.expect(0, `${TORTURE} --history history`)
  const operations = cli.read('history').trim().split('\n')
  const grant = operations.map((each) => JSON.parse(each)).find(({ f, type }) => f === 'acquire' && type === 'ok')
  cli.facts.push(...fieldFacts('history', grant))
}

compare('exit codes and JSON of acquire, renew and release', /outcome: "released"/, detachedLease)
compare('exit codes, output and metrics of elect and leader', /^one\tFENCE$/m, election)
compare('exit codes and JSON log of --once-per and --limit', /outcome: "done"/, slotsAndPermits)
compare('exit codes, JSON and metrics of jobs, history and cron', /^HOLDFAST_PLANNED_AT=0/m, jobs)
compare('exit codes, JSON and hooks of pause, trigger and resume', /OUTCOME=failed/, jobControl)
compare('the keys of a crontab', /^backup-[\da-f]{8} 0 2 \* \* \* UTC$/m, crontabKeys, releasesSince('0.4.0'))
compare('intervals and skips in a crontab, and --strict', /^poll @every 45m UTC$/m, strictDryRun)
compare('exit codes, JSON and routes of stop and dashboard', /"stopped".*^holdfast_job/ms, stopAndDashboard)
compare('exit code and JSON of stop --cancel-triggers', /withdrawn: boolean/, withdrawal)
compare('JSON and table names of schema', /^mysql .*holdfast/m, schema)
compare('exit codes and JSON of tune', /pauses.gcMs: number/, tune)
compare('exit code and JSON of torture', /verdict: "pass"/, torture)
compare('the history file of torture', /^history\.f: string$/m, tortureHistory)

const RELEASED_TORTURE_VALUES = {
  launch:
    'sqlite redis sentinel cluster redlock postgres postgres-table mysql mysql-table etcd zookeeper kubernetes ' +
    'mongodb dynamodb redlock-cluster',
  workloads: 'lease election once semaphore schedule read-write service',
  heartbeat: 'event-loop thread standby-thread',
  faults:
    'kill-holder kill-waiter pause-holder pause-waiter block-holder partition lose-requests lose-replies delay ' +
    'restart restart-empty failover clock-step silence minority-down open-transaction read-only ' +
    'isolate-primary lagging-replica stalled-replica',
  replication: 'async sync',
}

test('the stores, workloads and faults of torture', async (t) => {
  const cli = new Recorder(current)
  t.after(() => cli.end())
  for (const [flag, values] of Object.entries(RELEASED_TORTURE_VALUES)) {
    // The error for an unknown value lists the valid ones.
    const options = Object.entries({ launch: 'sqlite', [flag]: 'unheard-of' })
    const { code, stderr } = await cli.run(['torture', ...options.map(([name, value]) => `--${name}=${value}`)])
    assert.equal(code, 64)
    for (const value of values.split(' ')) assert.ok(stderr.split(/[^\w-]+/).includes(value), `${value}: ${stderr}`)
  }
})

for (const order of handovers('0.2.0')) {
  test(`${order[0].name} acquires, ${order[1].name} renews and releases`, async (t) => {
    const [first, second] = sharingOneStore(t, order)
    const script = await first.expect(0, 'acquire --namespace n --ttl 10m --lock-delay 1s k')
    const shell = await first.spawn('sh', ['-c', `${script}printenv HOLDFAST_OWNER HOLDFAST_FENCE`]).ended
    const [owner, fence] = shell.stdout.split('\n')
    const env = { HOLDFAST_OWNER: owner, HOLDFAST_FENCE: fence }
    const renewal = JSON.parse(await second.expect(0, 'renew --namespace n --json k', { env }))
    assert.deepEqual([renewal.fence, renewal.ttlMs], [fence, 600_000])
    await second.expect(75, 'acquire --namespace n -n --ttl 10s k')
    const renewer = [previous, current].includes(order[0]) ? first : second
    await renewer.expect(0, 'renew --namespace n k', { env })
    await second.expect(0, 'release --namespace n k', { env })
    await renewer.expect(76, 'renew --namespace n k', { env })
  })
}

for (const order of handovers('0.2.0')) {
  test(`${order[0].name} uses up a period, and ${order[1].name} respects it`, async (t) => {
    const [first, second] = sharingOneStore(t, order)
    await first.expect(0, `run ${ONCE} k -- true`)
    await second.expect(75, `run ${ONCE} k -- true`)
  })
}

for (const order of BOTH_ORDERS) {
  test(`${order[0].name} and ${order[1].name} share the permits of --limit`, async (t) => {
    const [first, second] = sharingOneStore(t, order)
    const holders = [await second.hold('--limit', '2'), await first.hold('--limit', '2')]
    await second.expect(75, 'run -n --limit 2 k -- true')
    for (const holder of holders) holder.process.stdin?.end()
    for (const holder of holders) assert.equal((await holder.ended).code, 0)
  })
}

for (const order of BOTH_ORDERS) {
  test(`${order[0].name} runs with --read, which admits the readers of ${order[1].name} but no writer`, async (t) => {
    const [first, second] = sharingOneStore(t, order)
    const reader = await first.hold('--read')
    await second.expect(0, 'run -n --read k -- true')
    await second.expect(75, 'run -n --write k -- true')
    reader.process.stdin?.end()
    assert.equal((await reader.ended).code, 0)
  })
}

for (const order of BOTH_ORDERS) {
  test(`${order[0].name} is elected, ${order[1].name} reports it and takes over`, async (t) => {
    const [first, second] = sharingOneStore(t, order)
    const incumbent = await first.lead('--label', 'one')
    const successor = second.lead('--label', 'two', '--json-log', 'log')
    await second.logged('waiting')
    const before = JSON.parse(await second.expect(0, 'leader --json k'))
    incumbent.process.kill('SIGTERM')
    const { process: next, ended } = await successor
    const after = JSON.parse(await first.expect(0, 'leader --json k'))
    assert.deepEqual([before.label, after.label], ['one', 'two'])
    assert.ok(BigInt(after.fence) > BigInt(before.fence))
    next.kill('SIGTERM')
    assert.deepEqual([(await incumbent.ended).code, (await ended).code], [0, 0])
  })
}
