/** Runs the same command lines on each version, and compares what scripts can depend on. Wording is not compared. */

import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { freePort } from '../../lab/torture/servers/ports.js'
import { waitForRegistration } from '../support/cli/run-losses.js'
import { redisServer } from '../support/servers/redis.js'
import { compare, Recorder, sharingOneStore } from './cli-recorder.js'
import { metricFacts } from './snapshot.js'
import { BOTH_ORDERS, current } from './versions.js'

compare('commands and flags', /^run -E is --conflict-exit-code$.*^completion$/ms, async (cli) => {
  await cli.expect(0, '--version')
  const overview = await cli.expect(0, '--help')
  for (const command of new Set(overview.match(/(?<=^ {2}holdfast )[a-z]+/gm))) {
    cli.facts.push(command)
    // The help and the parser are generated from the same table.
    const help = await cli.expect(0, `${command} --help`)
    for (const [, short, long, value] of help.matchAll(/^ {2,6}(?:(-\w), )?(--[\w-]+)([ =]\S)?/gm)) {
      cli.facts.push(`${command} ${long}${value ? ' VALUE' : ''}`)
      if (short) cli.facts.push(`${command} ${short} is ${long}`)
    }
  }
})

compare('exit codes and JSON log of failures', /outcome: "unsafe"/, async (cli) => {
  writeFileSync(join(cli.directory, 'text'), 'Neither a program nor a database.\n'.repeat(100))
  await cli.expect(1, 'run --json-log log k -- false')
  await cli.expect(64, 'run --json-log log --ttl never k -- true')
  await cli.expect(69, 'run --json-log log --store sqlite:missing/leases.db k -- true')
  await cli.expect(78, 'run --json-log log --store sqlite:text k -- true')
  await cli.expect(126, 'run --json-log log k -- ./text')
  await cli.expect(127, 'run --json-log log k -- ./missing')
  const full = cli.spawn('sh', ['-c', '"$@" ls --json >/dev/full', 'sh', process.execPath, cli.version.cli])
  assert.equal(await full.exited, 74)
  cli.recordLog()
})

compare('exit codes and JSON around a held key', /log lost.reason: "revoked"/, async (cli) => {
  const holder = await cli.hold('--json-log', 'log', '--grace', '100ms')
  await cli.expect(75, 'run --json-log log -n k -- true')
  await cli.expect(9, 'run --wait 1ms -E 9 k -- true')
  const waiter = cli.start('run --json-log log --wait forever k -- true'.split(' '))
  await cli.logged('waiting')
  waiter.process.kill('SIGTERM')
  const { code, signal } = await waiter.ended
  cli.facts.push(`interrupted: ${code} ${signal}`, await cli.expect(0, 'ls --keys'))
  for (const line of ['ls --json', 'show --json k', 'doctor --json', 'revoke --json k']) await cli.expect(0, line)
  assert.equal((await holder.ended).code, 76)
  for (const line of ['show --json free', 'revoke --force --yes --json free']) await cli.expect(1, line)
  cli.recordLog()
})

compare('exit codes and JSON on a server that has just started', /because: "not-ready"/, async (cli) => {
  const server = await redisServer()
  try {
    const env = { HOLDFAST_STORE: `${server.url()}?max-ttl=5m&prefix=p&allow-eviction=no&wait-replicas=0` }
    await cli.expect(0, 'doctor --json', { env })
    await cli.expect(75, 'run --json-log log --wait 1s k -- true', { env })
    await cli.expect(69, 'run -n -E 0 k -- false', { env })
    cli.recordLog()
  } finally {
    await server.end()
  }
})

compare('environment variables and default paths', /^HOLDFAST_KEY=k$/m, async (cli) => {
  for (const flag of ['--quiet', '--no-inherit-store']) {
    const output = await cli.expect(0, `run ${flag} k -- env`, { env: { XDG_STATE_HOME: undefined } })
    const stable = output.replaceAll(cli.directory, '~').replace(/(?<=FENCE=)\d+$|(?<=TREE=).+/gm, '')
    cli.facts.push(...(stable.match(/^HOLDFAST_.*/gm) ?? []))
  }
  assert.ok(existsSync(join(cli.directory, '.local/state/holdfast/leases.db')))
  const { code, stderr } = await cli.run(['ls'], { env: { HOLDFAST_STORE: 'refuse:', HOLDFAST_DEBUG: '1' } })
  assert.equal(code, 64)
  assert.match(stderr, / at .*:\d+:\d+/)
})

compare('metrics file', /holdfast_last_run_heartbeat_latency_seconds\{/, async (cli) => {
  const holder = await cli.hold('--metrics-file', 'run.prom')
  // The latency is reported only after a renewal.
  await waitForRegistration(cli, holder.pid)
  holder.process.stdin?.end()
  assert.equal((await holder.ended).code, 0, holder.stderr())
  cli.facts.push(...metricFacts(cli.read('run.prom')))
})

compare('JSON of simulate and fence', /settings\[\].fingerprint: string/, async (cli) => {
  await cli.expect(0, 'simulate --json --seeds 2 --first 3 --jobs 1 --members 3,5 --break pause')
  await cli.expect(0, 'simulate --json --seed 2 --memory kept')
  await cli.expect(0, 'simulate --json --scenario list')
  await cli.expect(0, 'simulate --json --scenario pause-after-check')
  await cli.expect(0, 'fence sql --json --dialect postgres --schema s --table t --column c --undo')
})

const TLS = 'ca cert key tls-verify'
const SQL = 'locks max-ttl fencing max-connections connect-timeout trust-restart location'
const REDIS =
  `max-ttl prefix allow-eviction wait-replicas connect-timeout trust-restart server-checks hash-tag family socket ` +
  `database plain-key tls tls-server-name ${TLS}`
const RELEASED_URL_PARAMETERS = {
  'redis rediss redis+cluster rediss+cluster valkey valkeys': REDIS,
  'redis+unix unix': 'max-ttl prefix database',
  'redis+sentinel rediss+sentinel': `${REDIS} sentinel-user sentinel-password-file`,
  'postgres postgresql':
    `${SQL} pooler holdfast-schema host port ssl sslmode sslrootcert sslcert sslkey sslnegotiation uselibpqcompat ` +
    'channel_binding application_name fallback_application_name options client_encoding statement_timeout ' +
    'holdfast-prepare lock_timeout idle_in_transaction_session_timeout',
  'mysql mariadb':
    `${SQL} socket ssl ssl-ca ssl-cert ssl-key server-public-key allow-public-key-retrieval compress ` +
    'enableCleartextPlugin',
  'etcd etcds': `prefix ${TLS}`,
  zookeeper: `max-ttl max-session-bytes tls ${TLS}`,
  kubernetes: 'kubeconfig context server ca token-file prune-plain-names max-clock-skew',
  'mongodb mongodb+srv': 'holdfast-collection max-clock-skew',
  dynamodb: 'region endpoint partition-key sort-key ttl-attribute max-clock-skew',
}

test('store URL schemes and parameters', async (t) => {
  const cli = new Recorder(current)
  t.after(() => cli.end())
  const port = await freePort()
  for (const [schemes, parameters] of Object.entries(RELEASED_URL_PARAMETERS)) {
    for (const scheme of schemes.split(' ')) {
      const path = /sentinel|postgres|mysql|mongodb/.test(schemes) ? '/name' : ''
      const host = /kubernetes|dynamodb|srv/.test(scheme) ? 'localhost' : `127.0.0.1:${port}`
      const place = scheme.endsWith('unix') ? join(cli.directory, 'socket') : `${host}${path}`
      // The error for an unknown parameter lists the valid ones. Nothing connects.
      const locks = parameters.startsWith('locks') ? 'locks=session&' : ''
      const { stderr } = await cli.run(['ls', '--store', `${scheme}://${place}?${locks}unheard-of=1`])
      for (const name of parameters.split(' ')) assert.ok(stderr.split(/[^\w-]+/).includes(name), `${name}: ${stderr}`)
    }
  }
})

for (const [first, second] of BOTH_ORDERS) {
  test(`on the default store, ${second.name} takes over only when the ${first.name} process dies`, async (t) => {
    const [holding, waiting] = sharingOneStore(t, [first, second])
    const holder = await holding.hold('--ttl', '10m')
    await waiting.expect(75, 'run -n k -- true')
    holder.process.kill('SIGKILL')
    await waiting.expect(0, 'run --wait 30s k -- true')
  })
}
