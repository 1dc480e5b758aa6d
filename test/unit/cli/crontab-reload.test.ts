import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadCrontab } from '../../../src/cli/cron/crontab-file.js'

function crontabIn(t) {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-reload-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const source = { path: join(directory, 'tab'), isSystem: false, timeZone: 'UTC' }
  return (lines: readonly string[], previous?) => {
    writeFileSync(source.path, `${lines.join('\n')}\n`)
    return loadCrontab(source, previous && { previous, isRequested: true })
  }
}

const [NAME, CHDIR, OLD, NEW] = ['# name: a', '# holdfast: chdir=/', '0 2 * * * clean', '0 3 * * * clean -v']
const OTHER = '0 4 * * * other'

test('a reload is refused if the new version of a commented-out line lacks its chdir', async (t) => {
  const load = crontabIn(t)
  const previous = await load([NAME, CHDIR, OLD, OTHER])
  for (const lines of [
    [NAME, CHDIR, `#${OLD}`, NEW],
    [NAME, CHDIR, `#${OLD}`, OLD],
    [NAME, CHDIR, `#${OLD}`, NAME, '# holdfast: retries=1', NEW],
    [NAME, CHDIR, `#${OLD}`, '# name: renamed', NEW],
    [NAME, CHDIR, `#${OLD}`, '# name: b', '#@daily b', NEW],
    [NAME, CHDIR, '#@every 1.5h clean', '# name: renamed', NEW],
  ])
    await assert.rejects(load([...lines, OTHER], previous), /job in line 3 takes the chdir above it/, lines.join('\n'))
  // The new version may also come with a later reload.
  const between = await load([NAME, CHDIR, `#${OLD}`, OTHER], previous)
  await assert.rejects(load([NAME, CHDIR, `#${OLD}`, NEW, OTHER], between), /takes the chdir/)
  await assert.rejects(load([NAME, '# holdfast: cwd=/', OLD], previous), /"cwd" is not a setting/)
  for (const corrected of [
    [`#${OLD}`, NAME, CHDIR, NEW],
    [NAME, CHDIR, `#${OLD}`, CHDIR, NEW],
    [NAME, `#${CHDIR}`, `#${OLD}`, NEW],
  ])
    assert.equal((await load(corrected, previous)).jobs.length, 1)
})

test('merely commenting out a job always reloads', async (t) => {
  const load = crontabIn(t)
  const twin = '0 5 * * * clean'
  for (const above of [[], [NAME]])
    for (const below of [[], [OTHER], ['# name: b', OTHER], [CHDIR, OTHER], [twin], [twin, '0 6 * * * clean']]) {
      const previous = await load([...above, CHDIR, OLD, ...below])
      const { jobs } = await load([...above, CHDIR, `#${OLD}`, ...below], previous)
      assert.equal(jobs.length, previous.jobs.length - 1)
    }
  // The job below can then be given a name, as the warning advises, or other times.
  const previous = await load([CHDIR, `#${OLD}`, OTHER])
  await load([CHDIR, `#${OLD}`, '# name: b', OTHER], previous)
  await load([CHDIR, `#${OLD}`, '@daily other'], previous)
})

test('a variable before each job does not make a file many times slower to load', async (t) => {
  const load = crontabIn(t)
  const pairs = Array.from({ length: 600 }, (_, index) => [`V${index}=${'x'.repeat(900)}`, `@every 1h job ${index}`])
  const cpuOf = async (lines: string[]) => {
    const start = process.cpuUsage()
    await load(lines)
    // The kernel only estimates how the total divides.
    const { user, system } = process.cpuUsage(start)
    return user + system
  }
  const plain = await cpuOf(pairs.map(([, job]) => job))
  const mixed = await cpuOf(pairs.flat())
  // The factor is about 7, or about 50 if each job copies its variables with a spread.
  assert.ok(mixed < 20 * plain, `${mixed} µs against ${plain} µs`)
})
