/** A nightly batch in virtual time, and an operator who looks at it and presses its buttons. */
import assert from 'node:assert/strict'
import { DatabaseSync } from 'node:sqlite'
import { formatHistory } from '../../../src/cli/output/jobs.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { createFleet, SECOND } from '../simulation/fleet.js'

export const NIGHT = Date.parse('2030-01-01T02:30Z')
export const CUSTOMERS = Array.from({ length: 200 }, (_, n) => 10_000 + n)
export const BAD = CUSTOMERS.filter((id) => id % 3 === 0).slice(0, 30)

/** Thirty customers fail for three causes, and each message names its customer. */
export function check(id: number): void {
  const index = BAD.indexOf(id)
  if (index >= 27) throw new TypeError(`card service answered 503 for ${id}`)
  if (index >= 20) throw new Error(`missing VAT number of user${id}@example.com`)
  if (index >= 0) throw new Error(`no exchange rate for customer ${id} (order ${id * 7})`)
}

const decode = (text: string) => text.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(code))
export const textOf = (page: string) => decode(page.replace(/<[^>]*>/g, ' ')).replace(/\s+/g, ' ')

/** The night's run is due in a minute. `hooks` can be changed at any time. */
export function stageBilling(t, options = {}) {
  const fleet = createFleet('2030-01-01T02:29Z')
  const guard = sqliteGuard(new DatabaseSync(':memory:'))
  const invoices: number[] = []
  const hooks = {
    item: (id, _lease, _self): unknown => check(id),
    run: (bill, _lease, _run): unknown => bill(),
  }
  // The guard waits for the real event loop. Virtual time stands still meanwhile, and passes only in `hooks.item`.
  let busy = 0
  let timer: { cancel(): void } | undefined
  const changeBusy = (change: number) => {
    busy += change
    timer?.cancel()
    if (busy > 0) timer = fleet.env.clock.timer(0, () => changeBusy(0))
  }
  const during = (change: number, task) => {
    changeBusy(change)
    return Promise.try(task).finally(() => changeBusy(-change))
  }
  const work = (lease, run, self) => {
    const billOne = async (id, commit) => {
      await during(-1, () => hooks.item(id, lease, self))
      await commit(() => void invoices.push(id))
    }
    const bill = (prefix = '', items = CUSTOMERS) =>
      during(1, () => guard.each(lease, run, items, { step: (id) => `${prefix}${id}` }, billOne))
    return hooks.run(bill, lease, run)
  }
  const boot = (more = {}) => {
    const replica = fleet.replica()
    replica.schedule({ cron: '30 2 * * *', recordErrors: true, ...options, ...more }, work)
    return replica
  }
  const leases = createLeases(fleet.server.connect(), { environment: fleet.env })
  t.after(() => leases.close())
  const send = (address: string, method = 'GET') =>
    fetchDashboard(leases, { canRead: () => true, authorize: () => 'ada' })(
      new Request(`http://localhost/${address}`, { method, headers: { origin: 'http://localhost' } }),
    )
  const page = async (address = '?job=job'): Promise<string> => {
    const response = await send(address)
    return response.status === 303 ? page(response.headers.get('location')) : response.text()
  }
  /** Presses the first button with this label, and resolves with the confirmation. */
  const press = async (label: string) => {
    const form = (await page()).match(/<form.*?<\/form>/gs).find((each) => each.includes(`>${label}`))
    assert.ok(form, `no button "${label}"`)
    const fields = [...form.matchAll(/name="([^"]+)" value="([^"]*)"/g)].map(([, name, value]) => [name, decode(value)])
    return /role="group".*?<\/form>/s.exec(await page(`?${new URLSearchParams(fields)}`))[0]
  }
  /** Resolves with the response, when a run that it has asked for has had time to end. */
  const confirm = async (prompt: string) => {
    const response = await fleet.env.runUntil(send(decode(/action="([^"]+)"/.exec(prompt)[1]), 'POST'))
    while ((await leases.history('job')).triggers) await fleet.env.advance(SECOND)
    await fleet.env.advance(10 * SECOND)
    return response
  }
  const status = () => leases.history('job', { details: true })
  const history = async () => formatHistory(await status(), [], fleet.now(), null)
  return { fleet, replica: boot(), boot, leases, hooks, invoices, page, press, confirm, status, history }
}
