/** Reads the verdict of a dashboard, and stages the jobs whose loss it must report. */
import assert from 'node:assert/strict'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { until } from '../waiting/until.js'
import { RARELY } from './incidents.js'

const textOf = (page: string) =>
  page
    .replace(/^.*id="store-alert"[^>]*>/s, '')
    .replace(/<[^>]*>/g, ' ')
    .replace(/&#(\d+);/g, (_, code) => String.fromCharCode(code))
    .replace(/\s+/g, ' ')

/** Returns a function that resolves with the text of the first current page that matches. */
export const viewer = (request: (query: string) => Promise<Response>) =>
  async function shows(pattern: RegExp, query = '') {
    let text = ''
    const isShown = async () => {
      const response = await request(query)
      text = textOf(await response.text())
      return response.status !== 503 && pattern.test(text)
    }
    await until(`the page matches ${pattern}`, isShown, 30_000).catch(({ message }) =>
      assert.fail(`${message}: ${text}`),
    )
    return text
  }

export function view(leases, options = {}) {
  const handler = fetchDashboard(leases, { canRead: 'checked-by-server', refreshMs: 100, ...options })
  return viewer((query) => handler(new Request(`http://localhost/?${query}`)))
}

export const succeed = (leases, key: string, slot = 'first', options = {}) =>
  leases.once(key, { slot, waitMs: 30_000, ...options }, () => {})

export const fail = (leases, key: string, slot = 'second') =>
  assert.rejects(
    leases.once(key, { slot, waitMs: 30_000, recordErrors: true }, () => Promise.reject(new Error('disk full'))),
    /disk full/,
  )

export async function stageHealthy(leases) {
  for (const key of ['backup', 'report']) await succeed(leases, key)
}

export async function stageTrouble(leases) {
  await fail(leases, 'backup')
  await leases.pauseJob('report', { by: 'ada' })
}

export const TROUBLE = /1 job needs attention.*backup .*Failed.*report .*Paused/
export const LOST =
  /2 jobs need attention.*has lost records.*backup .*lost history .*had failed then.*report .*lost the pause by ada/
export const ANY_NOTICE = /may be missing|lost|since the store|not listed/i

/** Schedules `count` jobs. One runs every two seconds, and so soon notices a loss. `payroll` has failed. */
export async function stageFleet(leases, count: number) {
  schedule(leases, 'tick', { ...RARELY, cron: '*/2 * * * * *' }, () => {})
  for (let index = 2; index < count; index++) schedule(leases, `sync:${index}`, RARELY, () => {})
  schedule(leases, 'payroll', RARELY, () => Promise.reject(new Error('bank file rejected')))
  const scheduled = async () => (await Array.fromAsync(leases.jobs())).filter((job) => job.schedule)
  await until('all are registered', async () => (await scheduled()).length === count)
  await leases.triggerJob('payroll', { waitMs: 30_000 })
  await until('it has reported', async () => (await leases.replicas())[0]?.jobCount === count)
}
