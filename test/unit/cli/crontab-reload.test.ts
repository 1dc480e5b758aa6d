import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadCrontab } from '../../../src/cli/cron/crontab-file.js'

test("an invalid setting is not new because its job's key has changed", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-reload-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const source = { path: join(directory, 'tab'), isSystem: false, timeZone: undefined }
  const typo = '# holdfast: retrys=2'
  const reload = async (...lines: string[]) => {
    writeFileSync(source.path, `${typo}\n@daily backup\n@daily report\n`)
    const previous = await loadCrontab(source)
    writeFileSync(source.path, `${lines.join('\n')}\n`)
    return loadCrontab(source, { previous, isRequested: true })
  }
  await reload(typo, '@daily backup --all', '@daily report')
  await reload(typo, '# name: backup', '@daily backup', '@daily report')
  const refused = /A reload cannot add an invalid setting/
  await assert.rejects(reload(typo, '@daily report'), refused)
  await assert.rejects(reload(typo, '@daily backup', typo, '@daily other'), refused)
  await assert.rejects(reload(typo, '@daily backup --all', typo, '@daily other'), refused)
  await assert.rejects(reload('# holdfast: retrys=3', '@daily backup --all'), refused)
})
