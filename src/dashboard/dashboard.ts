/** Routes requests by their query string. */
import { unescape as decode } from 'node:querystring'
import type { LeaseError, Leases } from '../index.js'
import { nextLoopIteration } from '../runtime/environment.js'
import { errorMessage } from '../util/error-message.js'
import * as check from '../util/validate.js'
import { findAction, newRequestId, requestedAction, requestOf } from './actions.js'
import { serveAsset } from './assets.js'
import { link } from './html.js'
import { isSameOrigin, type Reply, refuseReader, reply, textReply, type Visit } from './http.js'
import { covers, type Settings } from './options.js'
import type { Snapshot } from './shared-read.js'
import { type Checked, Snapshots } from './snapshots.js'
import { jobView } from './views/job.js'
import { type JobList, jobsView, uncheckedOnPage } from './views/jobs.js'
import { errorPage, type PageRequest, snapshotPage, type View, type ViewContext } from './views/layout.js'
import { leasesView, leaseView } from './views/leases.js'

const CROSS_ORIGIN =
  'the request did not come from this page. If it did, make the proxy pass on Host or set X-Forwarded-Host'

export class Dashboard {
  readonly snapshots: Snapshots
  readonly #leases: Leases
  readonly #settings: Settings
  /** Viewers who have waited for the same read are served one at a time, so that renewals can run in between. */
  #turn: Promise<unknown> = Promise.resolve()

  constructor(leases: Leases, settings: Settings) {
    check.leases(leases)
    this.snapshots = new Snapshots(leases, settings)
    this.#leases = leases
    this.#settings = settings
  }

  /** Never rejects, because that would end a process that uses plain `node:http`. */
  async respond(visit: Visit): Promise<Reply> {
    const refusal = await refuseReader(visit)
    if (refusal) return refusal
    const { method, query } = visit
    const settings = this.#settings
    const section = query.has('lease') || query.get('view') === 'leases' ? 'leases' : 'jobs'
    // A form would change the line breaks in a key, so it sends the key encoded.
    const key = query.get('lease') ?? query.get('job') ?? decode(query.get('encoded-job') ?? '')
    const request = { settings, query, section, key } as const
    try {
      if (key) check.key(key)
      if (key && !covers(settings, key))
        return errorPage(request, 404, 'Not found', `this page shows only keys that begin with "${settings.prefix}"`)
      if (method === 'GET' || method === 'HEAD') return serveAsset(query) ?? (await this.#show(request))
      if (method === 'POST' && settings.hasButtons) return await this.#act(visit, request)
      return textReply(405, 'Method not allowed.\n', { allow: settings.hasButtons ? 'GET, HEAD, POST' : 'GET, HEAD' })
    } catch (error) {
      const { code } = Object(error) as LeaseError
      const isInvalid = error instanceof TypeError || error instanceof RangeError
      if (isInvalid || code === 'ERR_LEASE_NO_JOB' || code === 'ERR_LEASE_OVERLOADED')
        return errorPage(request, isInvalid ? 400 : 409, 'The request was refused', errorMessage(error))
      const title = method === 'POST' ? 'The request failed, but may have taken effect' : 'The request failed'
      return errorPage(request, 503, title, errorMessage(error))
    }
  }

  async #show(request: PageRequest): Promise<Reply> {
    const { key, section, query } = request
    // An ID in the button itself would be shared by every press on a page that is cached or restored.
    if (query.get('request') === 'new')
      return reply(303, '', { location: link({ ...Object.fromEntries(query), request: newRequestId() }) })
    const { snapshots } = this
    // Another process may have made the change.
    if (key && query.has('done')) snapshots.reread(key)
    const show = async <T extends Checked>(
      read: Promise<Snapshot<T>>,
      view: (value: T, context: ViewContext) => View,
    ) => {
      const snapshot = await read
      this.#turn = this.#turn.then(nextLoopIteration)
      await this.#turn
      return snapshotPage(request, snapshot, view)
    }
    if (section === 'jobs') return key ? show(snapshots.job(key), jobView) : show(this.#jobList(request), jobsView)
    return key ? show(snapshots.lease(key), leaseView) : show(snapshots.leases(), leasesView)
  }

  /** Reads the jobs beyond the limit only when a page shows them. */
  async #jobList({ query }: PageRequest): Promise<Snapshot<JobList>> {
    const { last, doubt } = await this.snapshots.jobs()
    if (!last) return { doubt }
    const keys = uncheckedOnPage(last.value, query, last.at)
    const rows = keys.length > 0 && !doubt ? await this.snapshots.rows(keys) : {}
    const value = { ...last.value, rows: rows.last?.value ?? [] }
    return { last: { ...last, value }, doubt: doubt ?? rows.doubt }
  }

  async #act(visit: Visit, request: PageRequest): Promise<Reply> {
    const { key, query } = request
    const refuse = (status: number, reason: string) => errorPage(request, status, 'Nothing was changed', reason)
    if (!isSameOrigin(visit)) return refuse(403, CROSS_ORIGIN)
    let operator: unknown
    try {
      operator = await visit.authorize()
    } catch {
      // The application's message is not meant for a visitor.
      return refuse(403, "the application's authorize() function threw an error")
    }
    if (operator === true) return refuse(403, "authorize() must return the operator's name, but returned true")
    if (typeof operator !== 'string' || operator.trim() === '') return refuse(403, 'you may not control this job')
    const name = requestedAction(key, query)
    const action = findAction(name)
    if (!action) return refuse(400, 'the request must name one job and one action')
    const asked = requestOf(key, operator, query)
    const result = await action.perform(this.#leases, asked, query).finally(() => this.snapshots.expire(key))
    if (result && result !== 'repeated') return refuse(409, result.refusal)
    const done = result ? `already-${query.get('action')}` : String(name)
    return reply(303, '', { location: link({ job: key, done, seen: result && asked.seen }) })
  }
}
