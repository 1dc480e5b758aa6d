/** `holdfast torture` on real servers, and its report in a browser. `npm run soak -- torture` covers every kind. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import type { Summary } from '../../../lab/torture/result.js'
import { delay, until } from '../../../lab/torture/time.js'
import { readProcess } from '../../../src/cli/process/processes.js'
import { alive, CliFixture, eventually, isolatedTest } from '../../support/cli/fixture.js'
import { launchBrowser } from '../../support/host/browser.js'
import { establishedRedis } from '../../support/servers/redis.js'

const LABEL = '</title></script><script>document.title = "injected"</script> & <img src=x>'
const PASSWORD = 'never-shown'

async function openReport(t: TestContext, file: string) {
  const browser = await launchBrowser()
  t.after(() => browser.close())
  const page = await browser.newPage()
  const [messages, requests]: [string[], string[]] = [[], []]
  page.on('console', (message: { text(): string }) => messages.push(message.text()))
  page.on('pageerror', (error: Error) => messages.push(error.message))
  page.on('request', (request: { url(): string }) => requests.push(request.url()))
  const { href } = pathToFileURL(file)
  await page.goto(href)
  return { page, assertQuiet: () => assert.deepEqual({ messages, requests }, { messages: [], requests: [href] }) }
}

async function checkReport(t: TestContext, file: string): Promise<void> {
  const { page, assertQuiet } = await openReport(t, file)
  assert.match(await page.textContent('body'), /^\s*PASS no violation in 3 faults/)
  assert.ok((await page.textContent('header p')).startsWith(LABEL))
  assert.ok((await page.title()).endsWith(LABEL))
  assert.equal(await page.locator('canvas').count(), 3)

  const span = async () => {
    const [from, to] = (await page.textContent('#range')).match(/[\d.]+/g)
    return to - from
  }
  await page.click('#reset')
  const whole = await span()
  const { x, y, width } = await page.locator('#lanes .u-over').boundingBox()
  await page.mouse.move(x + width / 4, y + 50)
  await page.mouse.down()
  await page.mouse.move(x + width / 2, y + 50)
  await page.mouse.up()
  assert.equal(Math.round(whole / (await span())), 4)
  await page.click('#zoom-in')
  assert.equal(Math.round(whole / (await span())), 8)
  await page.click('#reset')
  assert.equal(await span(), whole)
  assertQuiet()
}

describe('holdfast torture', { concurrency: true }, () => {
  test('--store works through TLS, leaves the server alone, and writes a working report', async (t) => {
    const cli = new CliFixture()
    t.after(() => cli.end())
    const redis = await establishedRedis({ tls: true, password: PASSWORD })
    t.after(() => redis.end())
    const bystander = await redis.connection()
    t.after(() => bystander.close())
    await bystander.send('SET', 'holdfast:lease:default:lease', 'mine')
    writeFileSync(join(cli.directory, 'ca.pem'), redis.ca ?? '')

    const { code, stdout, stderr } = await cli.run([
      ...['torture', '--store', `${redis.url({ tls: true })}?ca=ca.pem`, '--cycles', '3', '--seed', '1', '--json'],
      ...['--faults', 'pause-holder,partition,lose-replies', '--label', LABEL, '--report', 'report.html'],
    ])
    assert.equal(code, 0, stdout + stderr)
    const { fenced, unfenced, grants, faults }: Summary = JSON.parse(stdout)
    assert.ok(fenced.lost === 0 && fenced.rejected > 0 && unfenced.lost > 0, stdout)
    assert.ok(
      Object.values(grants).every((count) => count > 0),
      stdout,
    )
    assert.ok(
      faults.every(({ failoverMs }) => failoverMs),
      stdout,
    )
    assert.deepEqual(await bystander.send('KEYS', 'holdfast:lease:*'), ['holdfast:lease:default:lease'])
    const file = join(cli.directory, 'report.html')
    const html = readFileSync(file, 'utf8')
    assert.ok(!(stdout + stderr + html).includes(PASSWORD))
    assert.match(html, /uplot [\d.]+ \(MIT\)[\s\S]+Permission is hereby granted/)
    await checkReport(t, file)
  })

  test('the service workload fails on a server that refuses one kind of work, and the report shows it', async (t) => {
    const cli = new CliFixture()
    t.after(() => cli.end())
    const redis = await establishedRedis()
    t.after(() => redis.end())
    const run = cli.start([
      ...['torture', '--store', redis.url(), '--workload', 'service', '--faults', 'none', '--duration', '1s'],
      ...['--latency', '20ms', '--ttl', '5s', '--json', '--report', 'report.html'],
    ])
    // A damaged record makes every later slot of that key fail.
    await until('the job has a record', async () => {
      const [record] = (await redis.send('KEYS', 'holdfast:record:*job-0')) as string[]
      if (record === undefined) return false
      await redis.send('SET', record, 'damaged')
      // A call that had already read the record may overwrite the damage.
      await delay(1_000)
      return (await redis.send('GET', record)) === 'damaged'
    })
    const { code, stdout, stderr } = await run.ended
    assert.equal(code, 1, stdout + stderr)
    const { violations, service, latencyMs, command }: Summary = JSON.parse(stdout)
    assert.match(violations.find(({ check }) => check === 'slots')?.message ?? stdout, /slots did not run/)
    const [period] = service?.periods ?? []
    assert.ok(period && period.calls > period.failed && (period.medianCallMs ?? 0) >= 20, stdout)
    assert.deepEqual(latencyMs, [20, 20, 20])
    assert.match(command, /--duration 1s .*--faults none --workload service --latency 20ms$/)
    const { page, assertQuiet } = await openReport(t, join(cli.directory, 'report.html'))
    assert.match(await page.textContent('body'), /No slot is missed1 violation/)
    assert.equal(await page.locator('#calls canvas, #duties canvas').count(), 2)
    assertQuiet()
  })

  test('progress and the verdict name the error of a server that goes away', async (t) => {
    const cli = new CliFixture()
    t.after(() => cli.end())
    const redis = await establishedRedis({ password: PASSWORD })
    t.after(() => redis.end())
    const admin = await redis.connection()
    t.after(() => admin.close())
    const run = cli.start(['torture', '--store', redis.url(), '--report', 'report.html'])
    await until('a worker has a lease', async () => `${await admin.send('KEYS', 'holdfast:lease:torture-*')}` !== '')
    await redis.end()
    await run.waitForOutput(/no worker has acquired a lease for .*; last store error: \S/)
    run.process.kill('SIGINT')
    const { stdout, stderr } = await run.ended
    assert.match(stdout, /^INCONCLUSIVE.*\nLast store error: \S/s)
    assert.match(stderr, /wrote the report to "report.html"/)
    assert.ok(!(stdout + stderr).includes(PASSWORD))
  })

  isolatedTest('Ctrl-C during a pause ends every process and removes every file', async (cli) => {
    const args = ['torture', '--launch', 'redis', '--faults', 'pause-holder', '--ttl', '2s']
    const run = cli.start(args, { env: { TMPDIR: cli.directory } })
    const children = () => processes().filter(({ parent }) => parent === run.pid)
    await eventually('a worker is stopped', () => children().some(({ state }) => state === 'T'), 60_000, 300)
    const pids = children().map(({ pid }) => pid)
    assert.equal(pids.length, 4)
    run.process.kill('SIGINT')
    const { code, stdout } = await run.ended
    assert.equal(code, 130)
    assert.match(stdout, /^INCONCLUSIVE: the run was interrupted\n/)
    assert.deepEqual([pids.filter(alive), readdirSync(cli.directory)], [[], []])
  })
})

const processes = () =>
  readdirSync('/proc')
    .filter(Number)
    .flatMap((pid) => readProcess(Number(pid)) ?? [])
