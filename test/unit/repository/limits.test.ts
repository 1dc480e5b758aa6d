/** Keeps the reference's table of limits equal to the source. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'

const read = (path: string) => readFileSync(new URL(`../../../../${path}`, import.meta.url), 'utf8')

/** For each row, the file and the text that precedes the figure there. */
const SOURCES = {
  Key: ['util/validate', "text('key', value, "],
  '`namespace`, `label`, `fenceScope`': ['core/options', 'DEFAULTS.namespace, check: text('],
  'Slot name': ['jobs/run/slot-plan', 'MAX_SLOT_BYTES = '],
  'Token from `detach()`': ['core/detach-token', 'MAX_TOKEN_LENGTH = '],
  'Store URL': ['connect/store-url', 'MAX_URL_LENGTH = '],
  'Keys of `runAll()` and `acquireAll()`': ['patterns/group-acquisition', 'MAX_KEYS = '],
  'Permits of a semaphore': ['patterns/semaphore/semaphore', 'MAX_LIMIT = '],
  'Name of a distribution': ['patterns/distribution/distribution', 'MAX_NAME_BYTES = '],
  'Keys of a distribution': ['patterns/distribution/roster-format', 'MAX_KEYS = '],
  'Replicas of a distribution': ['patterns/distribution/roster-format', 'MAX_REPLICAS = '],
  Duration: ['core/options', 'MAX_MS = '],
  '`fenceFloor`': ['core/options', 'MAX_FENCE_FLOOR = '],
  'Name of a guarded resource': ['fencing/fenced', 'MAX_RESOURCE_BYTES = '],
  'Cron expression': ['jobs/schedule/calendar', 'MAX_EXPRESSION_BYTES = '],
  'Reason for a pause': ['jobs/control/operations', 'MAX_REASON_BYTES = '],
  Crontab: ['cli/cron/crontab-file', 'MAX_FILE_BYTES = '],
  'Line of a crontab': ['cli/cron/crontab', 'MAX_LINE_LENGTH = '],
  'Jobs in a crontab': ['cli/cron/crontab', 'MAX_JOBS = '],
  'Certificate, key, revocation list or kubeconfig file': ['util/read-file', 'MAX_TLS_FILE_BYTES = '],
  "File with a store's password or token": ['util/read-file', 'MAX_SECRET_FILE_BYTES = '],
  '`--password-file`': ['cli/dashboard/access', 'MAX_PASSWORD_FILE_BYTES = '],
  'Existing `--metrics-file`': ['cli/metrics/metrics-file', 'MAX_METRICS_FILE_BYTES = '],
  'Error that a warning or message quotes': ['util/error-message', 'MAX_QUOTED_LENGTH = '],
  'Stored error message or output': ['jobs/archive/format', 'MAX_MESSAGE_LENGTH = '],
  'Stored record of a job': ['jobs/shapes', 'MAX_RECORD_LENGTH = '],
}

function inSource([file, before]: string[]): number {
  const after = read(`src/${file}.ts`).split(before)[1] ?? ''
  return Number(runInNewContext(/^[\d_n *-]*/.exec(after)?.[0]))
}

function inTable(limit: string): number {
  if (limit === '2⁶²') return 2 ** 62
  const [figure, unit] = limit.split(' ')
  return Number(figure.replaceAll(',', '')) * ({ KiB: 2 ** 10, MiB: 2 ** 20 }[unit] ?? 1)
}

test('the table of limits has the figures of the source', () => {
  const section = read('docs/reference/api.md').split('## Keys and limits')[1].split('\n## ')[0]
  const rows = [...section.matchAll(/^\| (.+?) \| (\d.*?) \|/gm)].map(([, input, limit]) => [input, inTable(limit)])
  const expected = Object.entries(SOURCES).map(([input, source]) => [input, inSource(source)])
  assert.deepEqual(Object.fromEntries(rows), Object.fromEntries(expected))
})
