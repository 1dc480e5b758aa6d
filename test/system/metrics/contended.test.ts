import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { byLabel, lint, scrape, withPromtool } from '../../support/checks/promtool.js'
import { runChild } from '../../support/processes/child.js'
import type { WorkerReport } from './worker.js'

const PROCESSES = 4

describe(`metrics of ${PROCESSES} processes that compete on one SQLite file and lose leases`, () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-metrics-'))
  after(() => rmSync(directory, { recursive: true, force: true }))
  let all: WorkerReport[] = []

  before(async () => {
    const runs = Array.from({ length: PROCESSES }, (_, index) =>
      runChild(new URL('./worker.js', import.meta.url), [join(directory, 'leases.db'), `w${index}`]),
    )
    all = (await Promise.all(runs)).map(({ code, stdout, stderr }) => {
      assert.deepEqual([code, stderr], [0, ''])
      return JSON.parse(stdout) as WorkerReport
    })
  })

  test('promtool accepts the metrics', withPromtool, () => {
    for (const { during, text } of all) assert.deepEqual([lint(during), lint(text)], ['', ''])
  })

  test('control: promtool rejects a counter without help text or the _total suffix', withPromtool, () => {
    const [{ text } = { text: '' }] = all
    assert.match(lint(text.replace(/^# HELP holdfast_lease_acquired_total .*\n/m, '')), /no help text/)
    assert.match(lint(text.replaceAll('holdfast_lease_acquired_total', 'holdfast_lease_acquired')), /"_total" suffix/)
  })

  test('the metrics match the independent counts of each process', () => {
    for (const report of all) {
      const seen = scrape(report.text)
      assert.equal(seen.get('holdfast_lease_acquired_total'), report.acquired)
      assert.deepEqual(byLabel(seen, 'holdfast_lease_lost_total', 'reason'), report.lost)
      assert.deepEqual(byLabel(seen, 'holdfast_acquire_attempts_total', 'outcome'), report.attempts)
      assert.equal(seen.get('holdfast_heartbeat_latency_seconds_count'), report.renewed)
      assert.equal(seen.get('holdfast_acquire_wait_seconds_count'), report.acquired)
      assert.equal(seen.get('holdfast_lease_hold_seconds_count'), report.ended)
      assert.equal(report.ended, report.acquired)
      assert.equal(scrape(report.during).get('holdfast_leases_held'), report.heldDuring)
      assert.equal(seen.get('holdfast_leases_held'), 0)
    }
  })

  test('the run covers contention and five loss reasons, and reports hold times in seconds', () => {
    for (const { acquired, lost, attempts, renewed, text, heldForSeconds } of all) {
      assert.deepEqual(Object.keys(lost).sort(), ['closed', 'expired', 'max-hold', 'missing', 'revoked'])
      assert.ok(
        acquired > 30 && renewed > 0 && (attempts.held ?? 0) > 10,
        JSON.stringify({ acquired, renewed, attempts }),
      )
      // The two measurements treat the acquire and release round trips differently.
      const sum = scrape(text).get('holdfast_lease_hold_seconds_sum') ?? 0
      assert.ok(sum > heldForSeconds / 2 && sum < heldForSeconds * 2, `reported ${sum} s, measured ${heldForSeconds} s`)
    }
  })
})
