/** The contents and failure handling of `run --metrics-file`. */
import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { byLabel, lint, type Scrape, scrape, withPromtool } from '../../support/checks/promtool.js'
import { cliFixture, MAIN, ONE_LINE, type Options } from '../../support/cli/fixture.js'
import { privileged } from '../../support/sqlite/hosts.js'

const cli = cliFixture()
let jobs = 0
const TTL = ['--ttl', '4s']

/** A job with its own metrics file. */
class Job {
  readonly name = `job${++jobs}`
  readonly path = join(cli.directory, `${this.name}.prom`)

  args(...args: readonly string[]): string[] {
    return ['run', '--metrics-file', this.path, ...args]
  }

  run(args: readonly string[], options: Options = {}) {
    return cli.run(this.args(...args), options)
  }

  text(): string {
    return readFileSync(this.path, 'utf8')
  }

  samples(): Scrape {
    return scrape(this.text())
  }

  /** Returns a metric's value. The key defaults to the job's name. */
  value(name: string, key = this.name): number | undefined {
    return this.samples().get(`${name}{file="${this.name}",key="${key}"}`)
  }

  outcomes(): Record<string, number> {
    return byLabel(this.samples(), 'holdfast_runs_total', 'outcome')
  }

  last(): string[] {
    return Object.keys(byLabel(this.samples(), 'holdfast_last_run_outcome', 'outcome'))
  }
}

/** The metric names and labels that dashboards rely on. The first eight are shared with `holdfast/metrics`. */
const CONTRACT = {
  holdfast_acquire_attempts_total: 'file,key,outcome',
  holdfast_acquire_timeouts_total: 'file,key',
  holdfast_acquire_wait_seconds: 'file,key,le',
  holdfast_heartbeat_latency_seconds: 'file,key,le',
  holdfast_heartbeat_ttl_ratio: 'file,key,le',
  holdfast_lease_acquired_total: 'file,key',
  holdfast_lease_hold_seconds: 'file,key,le',
  holdfast_lease_lost_total: 'file,key,reason',
  holdfast_last_run_acquired: 'file,key',
  holdfast_last_run_end_timestamp_seconds: 'file,key',
  holdfast_last_run_exit_code: 'file,key',
  holdfast_last_run_heartbeat_latency_seconds: 'file,key',
  holdfast_last_run_hold_seconds: 'file,key',
  holdfast_last_run_outcome: 'file,key,outcome',
  holdfast_last_run_start_timestamp_seconds: 'file,key',
  holdfast_last_run_wait_seconds: 'file,key',
  holdfast_last_success_timestamp_seconds: 'file,key',
  holdfast_runs_total: 'file,key,outcome',
}

test('an uncaught exception is recorded as a fault', async () => {
  const job = new Job()
  const preload = join(cli.directory, 'crash.cjs')
  writeFileSync(preload, "process.on('SIGURG', () => { throw new Error('crash') })")
  const args = job.args(job.name, '--', 'sh', '-c', 'kill -URG $PPID; sleep 60')
  assert.equal((await cli.spawn(process.execPath, ['--require', preload, MAIN, ...args]).ended).code, 70)
  assert.deepEqual([job.outcomes(), job.value('holdfast_last_run_exit_code')], [{ fault: 1 }, 70])
})

describe('one run', () => {
  const job = new Job()

  test('writes all metrics, with times in seconds, to a world-readable file', async () => {
    const before = Date.now() / 1000
    const { code, stdout, stderr } = await job.run([...TTL, job.name, '--', 'sh', '-c', 'sleep 1.6; echo done'])
    const after = Date.now() / 1000
    assert.deepEqual([code, stdout, stderr], [0, 'done\n', ''])
    assert.equal(statSync(job.path).mode & 0o777, 0o644)
    const found = Object.keys(CONTRACT).map((name) => {
      const own = [...job.samples().keys()].filter((series) => new RegExp(`^${name}(_bucket)?\\{`).test(series))
      const labels = own.flatMap((series) => [...series.matchAll(/(\w+)="/g)].map(([, label]) => label))
      return [name, [...new Set(labels)].sort().join(',')]
    })
    assert.deepEqual(Object.fromEntries(found), CONTRACT)
    assert.deepEqual(
      [...job.text().matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name).sort(),
      Object.keys(CONTRACT).sort(),
    )

    assert.deepEqual(job.last(), ['completed'])
    assert.deepEqual([job.value('holdfast_last_run_exit_code'), job.value('holdfast_last_run_acquired')], [0, 1])
    const [start = 0, end = 0, success] = ['last_run_start', 'last_run_end', 'last_success'].map((name) =>
      job.value(`holdfast_${name}_timestamp_seconds`),
    )
    assert.ok(before <= start && start + 1.6 <= end && end <= after, `${before} ${start} ${end} ${after}`)
    assert.equal(success, end)
    const hold = job.value('holdfast_last_run_hold_seconds') ?? 0
    assert.ok(hold >= 1.6 && hold <= end - start, `${hold}`)
    const renewals = job.value('holdfast_heartbeat_latency_seconds_count') ?? 0
    const slowest = job.value('holdfast_last_run_heartbeat_latency_seconds') ?? 0
    assert.ok(renewals >= 1 && slowest > 0, `${renewals} renewals, the slowest ${slowest} s`)
  })

  test('passes promtool', withPromtool, () => assert.equal(lint(job.text()), ''))

  test('respects the umask', async () => {
    const own = new Job()
    const script = 'umask 027; exec "$@"'
    await cli.spawn('sh', ['-c', script, 'sh', process.execPath, MAIN, ...own.args('k', '--', 'true')]).ended
    assert.equal(statSync(own.path).mode & 0o777, 0o640)
  })
})

describe('every outcome, with its exit code', () => {
  const exits = async (job: Job, args: readonly string[], code: number, outcome: string, options: Options = {}) => {
    const result = await job.run(args, options)
    assert.equal(result.code, code, result.stderr)
    assert.deepEqual([job.last(), job.outcomes()], [[outcome], { [outcome]: 1 }])
    return result
  }

  test('the command fails, is killed or is not found', async () => {
    for (const [script, code] of [
      ['exit 3', 3],
      ['kill -9 $$', 137],
    ] as const) {
      const job = new Job()
      await exits(job, [job.name, '--', 'sh', '-c', script], code, 'failed')
      assert.equal(job.value('holdfast_last_run_exit_code'), code)
      assert.equal(job.value('holdfast_last_success_timestamp_seconds'), 0)
    }
    const job = new Job()
    await exits(job, [job.name, '--', 'no-such-command'], 127, 'not-started')
    assert.equal(job.value('holdfast_last_run_exit_code'), 127)
  })

  test('a held key records the exit code and the wait time', async () => {
    const holder = cli.start(['run', 'taken', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await holder.waitForOutput(/up/)
    const [once, waits] = [new Job(), new Job()]
    await exits(once, ['-n', '-E', '0', 'taken', '--', 'true'], 0, 'held')
    assert.deepEqual(
      [once.value('holdfast_last_run_exit_code', 'taken'), once.value('holdfast_last_run_acquired', 'taken')],
      [0, 0],
    )
    assert.equal(once.value('holdfast_last_success_timestamp_seconds', 'taken'), 0, 'a skipped run is not a success')
    assert.deepEqual(byLabel(once.samples(), 'holdfast_acquire_attempts_total', 'outcome'), { held: 1 })
    assert.equal(once.value('holdfast_last_run_heartbeat_latency_seconds', 'taken'), undefined)

    await exits(new Job(), ['-n', '-E', '0', '--quiet', 'taken', '--', 'true'], 0, 'held')
    await exits(waits, ['--wait', '700ms', 'taken', '--', 'true'], 75, 'held')
    assert.deepEqual(
      [once, waits].map((job) => job.value('holdfast_acquire_timeouts_total', 'taken')),
      [0, 1],
    )
    const waited = waits.value('holdfast_last_run_wait_seconds', 'taken') ?? 0
    assert.ok(waited >= 0.7, `${waited}`)
    assert.equal(waits.value('holdfast_acquire_wait_seconds_count', 'taken'), 0)

    const interrupted = new Job()
    const waiter = cli.start(interrupted.args('taken', '--', 'true'))
    await waiter.waitForOutput(/waiting/)
    waiter.process.kill('SIGTERM')
    assert.equal((await waiter.ended).code, 143)
    assert.deepEqual(interrupted.last(), ['interrupted'])
    holder.process.stdin?.end()
    await holder.ended
  })

  test('the store is unavailable, or unsafe', async () => {
    const directory = join(cli.directory, 'stores')
    mkdirSync(join(directory, 'directory.db'), { recursive: true })
    writeFileSync(join(directory, 'no.db'), 'no database at all, '.repeat(100))
    await exits(new Job(), ['--store', `sqlite:${directory}/none/l.db`, 'k', '--', 'true'], 69, 'unavailable')
    await exits(new Job(), ['--store', `sqlite:${directory}/no.db`, 'k', '--', 'true'], 78, 'unsafe')
  })

  test('a usage error writes no file', async () => {
    const job = new Job()
    assert.equal((await job.run(['--ttl', '1', 'k', '--', 'true'])).code, 64)
    assert.throws(() => statSync(job.path), { code: 'ENOENT' })
  })
})

describe('many runs', () => {
  const run = (job: Job, script: string) => job.run(['--ttl', '5s', job.name, '--', 'sh', '-c', script])

  /** A run on a free key has no wait time. */
  async function runAfterWaiting(job: Job, script: string) {
    const holder = cli.start(['run', job.name, '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await holder.waitForOutput(/up/)
    const waiter = cli.start(job.args('--ttl', '5s', job.name, '--', 'sh', '-c', script))
    await waiter.waitForOutput(/waiting/)
    holder.process.stdin?.end()
    await Promise.all([holder.ended, waiter.ended])
  }

  test('counters accumulate, the last success survives failures, and no temporary file remains', async () => {
    const job = new Job()
    await runAfterWaiting(job, 'sleep 0.5')
    const success = job.value('holdfast_last_success_timestamp_seconds')
    const [wait, renewals, hold] = ['acquire_wait', 'heartbeat_latency', 'lease_hold'].map((name) =>
      job.value(`holdfast_${name}_seconds_sum`),
    )
    assert.ok((wait ?? 0) > 0)
    await runAfterWaiting(job, 'exit 4')
    await run(job, 'exit 4')
    assert.deepEqual(job.outcomes(), { completed: 1, failed: 2 })
    assert.equal(job.value('holdfast_last_success_timestamp_seconds'), success)
    assert.equal(job.value('holdfast_lease_acquired_total'), 3)
    assert.equal(job.value('holdfast_lease_hold_seconds_count'), 3)
    assert.ok((job.value('holdfast_lease_hold_seconds_sum') ?? 0) > (hold ?? 0))
    assert.ok((job.value('holdfast_acquire_wait_seconds_sum') ?? 0) > (wait ?? 0))
    assert.ok((job.value('holdfast_heartbeat_latency_seconds_sum') ?? 0) >= (renewals ?? 0))
    assert.deepEqual(
      readdirSync(cli.directory).filter((name) => name.startsWith('.holdfast-')),
      [],
    )
  })

  test('the file is replaced atomically', async () => {
    const job = new Job()
    await run(job, 'true')
    const old = job.text()
    const reader = await open(job.path)
    await run(job, 'true')
    assert.equal(await reader.readFile('utf8'), old)
    await reader.close()
    assert.notEqual(job.text(), old)
  })

  test('counters restart when the key changes', async () => {
    const job = new Job()
    await run(job, 'true')
    await job.run(['other', '--', 'true'])
    assert.equal(job.value('holdfast_lease_acquired_total', 'other'), 1)
    assert.equal(job.value('holdfast_lease_acquired_total'), undefined)
  })

  const damaged = new Job()
  let intact: string
  before(async () => {
    await run(damaged, 'true')
    intact = damaged.text()
  })

  for (const [what, damage] of [
    ['is truncated before a value', (text: string) => text.slice(0, text.lastIndexOf(' ') + 1)],
    ['is truncated within a value', (text: string) => text.replace(/ \d+\n$/, ' 10')],
    ['has a malformed line', (text: string) => `${text}holdfast_runs_total{file=\n`],
    ['comes from another program', () => 'node_uname_info 1\n'],
    ['is full of zeros', () => '\0'.repeat(4096)],
    ['is empty', () => ''],
  ] as const) {
    test(`a previous file that ${what} resets the counters with one message`, async () => {
      const job = damaged
      writeFileSync(job.path, damage(intact))
      const { code, stderr } = await run(job, 'exit 5')
      assert.equal(code, 5)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, /could not read previous metrics from ".*" \(the file is corrupt.*\); counters restart at 0/)
      assert.match(stderr, /the file is overwritten/)
      assert.deepEqual(job.outcomes(), { failed: 1 })
    })
  }

  for (const line of ['backup_bytes{disk="a"} 5', 'holdfast_backup_bytes{disk="a"} 5', '# Owned by the backup team']) {
    test(`dropping the line '${line}' is reported once, and the counters continue`, async () => {
      const job = damaged
      writeFileSync(job.path, `${intact}${line}\n`)
      const { code, stderr } = await run(job, 'true')
      assert.equal(code, 0)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, /dropping the lines of ".*" that holdfast run did not write/)
      assert.equal((await run(job, 'true')).stderr, '')
      assert.deepEqual(job.outcomes(), { completed: 3 })
    })
  }

  test('an incomplete histogram, or one with different buckets, is reset', withPromtool, async () => {
    const job = new Job()
    await run(job, 'true')
    const text = job.text().replace(/^holdfast_lease_hold_seconds_bucket\{.*le="5"\}.*\n/m, '')
    writeFileSync(job.path, text.replace(/^(holdfast_acquire_wait_seconds_bucket\{.*)le="60"/m, '$1le="61"'))
    assert.equal((await run(job, 'true')).stderr, '')
    const count = (name: string) => job.value(`holdfast_${name}_seconds_count`)
    assert.deepEqual([count('lease_hold'), count('acquire_wait')], [1, 1])
    assert.equal(job.value('holdfast_lease_acquired_total'), 2)
    assert.equal(lint(job.text()), '')
  })

  test('concurrent runs leave a valid file and are not counted twice', withPromtool, async () => {
    const job = new Job()
    const results = await Promise.all(Array.from({ length: 3 }, () => job.run(['-n', job.name, '--', 'true'])))
    assert.ok(results.every(({ code, stderr }) => [0, 75].includes(code ?? -1) && !/metrics|counts/.test(stderr)))
    const counted = Object.values(job.outcomes()).reduce((sum, each) => sum + each, 0)
    assert.ok(counted >= 1 && counted <= 3, `${counted}`)
    assert.equal(lint(job.text()), '')
  })
})

test('jobs that contend for one key each count their own runs', withPromtool, async () => {
  const key = 'contended'
  const [holder, waiter] = [new Job(), new Job()]
  const holding = cli.start(holder.args(...TTL, key, '--', 'sh', '-c', 'echo up; exec sleep 60'))
  await holding.waitForOutput(/up/)
  assert.equal((await waiter.run(['-n', key, '--', 'true'])).code, 75)
  const waiting = cli.start(waiter.args(key, '--', 'true'))
  await waiting.waitForOutput(/waiting/)
  await cli.run(['revoke', key])
  assert.deepEqual([(await holding.ended).code, (await waiting.ended).code], [76, 0])
  assert.deepEqual([holder.outcomes(), waiter.outcomes()], [{ lost: 1 }, { held: 1, completed: 1 }])
  assert.deepEqual([holder.last(), holder.value('holdfast_last_run_exit_code', key)], [['lost'], 76])
  for (const job of [holder, waiter]) {
    assert.equal(lint(job.text()), '')
    for (const name of ['lease_acquired_total', 'lease_hold_seconds_count', 'acquire_wait_seconds_count'])
      assert.equal(job.value(`holdfast_${name}`, key), 1, name)
    assert.equal(byLabel(job.samples(), 'holdfast_acquire_attempts_total', 'outcome').granted, 1)
    assert.deepEqual(
      byLabel(job.samples(), 'holdfast_lease_lost_total', 'reason'),
      job === holder ? { revoked: 1 } : {},
    )
  }
  // A collector reads all files as one, and rejects duplicate series.
  assert.doesNotThrow(() => scrape(holder.text() + waiter.text()))
})

describe('a file that cannot be written', () => {
  const never = join(cli.directory, 'never.db')
  const fifo = join(cli.directory, 'fifo.prom')
  const circle = join(cli.directory, 'circle.prom')
  symlinkSync('circle.prom', circle)

  for (const [what, path, message] of [
    ['a wrong extension', join(cli.directory, 'a.txt'), /must end in \.prom for node_exporter to read it, but got/],
    ['no name', '', /must end in \.prom/],
    ['only the extension', join(cli.directory, '.prom'), /must end in \.prom/],
    ['a missing directory', join(cli.directory, 'none/a.prom'), /cannot be written: its directory must exist .*ENOENT/],
    ['a directory', join(cli.directory, 'directory.prom'), /must be a regular file, but/],
    ['a FIFO', fifo, /must be a regular file, but/],
    ['a symlink loop', circle, /ELOOP/],
    ['a parent that is a file', join(cli.directory, 'plain/a.prom'), /ENOTDIR/],
    ['an unwritable directory', '/proc/self/a.prom', /cannot be written/],
    ['a name that is too long', join(cli.directory, `${'x'.repeat(300)}.prom`), /ENAMETOOLONG/],
  ] as const) {
    test(`${what}: exit 64, and nothing was acquired`, async () => {
      mkdirSync(join(cli.directory, 'directory.prom'), { recursive: true })
      writeFileSync(join(cli.directory, 'plain'), '')
      if (path === fifo) await cli.spawn('mkfifo', [fifo]).ended
      const args = ['run', '--store', `sqlite:${never}`, '--metrics-file', path, 'k', '--', 'echo', 'ran']
      const { code, stdout, stderr } = await cli.run(args)
      assert.deepEqual([code, stdout], [64, ''])
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, message)
      assert.throws(() => statSync(never), { code: 'ENOENT' })
    })
  }

  test('a failure after the run prints one line and preserves the exit code', async () => {
    const directory = join(cli.directory, 'gone')
    mkdirSync(directory)
    const { code, stdout, stderr } = await cli.run([
      ...['run', '--metrics-file', join(directory, 'a.prom'), 'k', '--'],
      ...['sh', '-c', `rm -r ${directory}; echo ran; exit 7`],
    ])
    assert.deepEqual([code, stdout], [7, 'ran\n'])
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /could not write metrics to ".*" \(ENOENT\); this run is not counted/)
  })

  test(
    'on a full disk the job runs, the previous file is intact and no temporary file remains',
    privileged,
    async () => {
      const directory = join(cli.directory, 'small')
      mkdirSync(directory)
      const file = join(directory, 'a.prom')
      const holdfast = `"${process.execPath}" "${MAIN}" run --metrics-file ${file} k --`
      const script = [
        `mount -t tmpfs -o size=64k none ${directory}`,
        `${holdfast} true`,
        `cp ${file} ${directory}/../before`,
        `cat /dev/zero > ${directory}/filler 2>/dev/null || true`,
        `${holdfast} sh -c 'echo ran; exit 7' || echo "exit $?"`,
        `cmp ${file} ${directory}/../before`,
        `ls -A ${directory}`,
      ]
      const { code, stdout, stderr } = await cli.spawn('unshare', ['--mount', 'sh', '-euc', script.join('\n')]).ended
      assert.deepEqual([code, stdout], [0, 'ran\nexit 7\na.prom\nfiller\n'], stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, /could not write metrics .*ENOSPC/)
    },
  )

  test('an unreadable previous file is reported and replaced', async () => {
    const directory = join(cli.directory, 'own')
    mkdirSync(directory)
    const file = join(directory, 'a.prom')
    writeFileSync(file, 'not for you', { mode: 0o000 })
    const args = ['run', '--store', `sqlite:${directory}/l.db`, '--metrics-file', file, 'k', '--', 'true']
    const { code, stderr } = await cli.runUnprivileged(args)
    assert.equal(code, 0, stderr)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /could not read previous metrics from ".*" \(EACCES\); counters restart at 0/)
    assert.match(readFileSync(file, 'utf8'), /^holdfast_lease_acquired_total\{file="a",key="k"\} 1$/m)
  })
})

test('killing holdfast leaves the previous file unchanged', async () => {
  const job = new Job()
  await job.run([job.name, '--', 'true'])
  const before = job.text()
  const runner = cli.start(job.args(job.name, '--', 'sh', '-c', 'echo pid $$; exec sleep 60'))
  await runner.waitForOutput(/pid/)
  runner.process.kill('SIGKILL')
  await runner.ended
  assert.equal(job.text(), before)
})
