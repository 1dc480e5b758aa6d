/** A web page for jobs and leases. */
import type { Leases } from '../leases.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { Dashboard } from './dashboard.js'
import { type NodeRequest, type NodeResponse, toFetchHandler, toNodeHandler } from './handlers.js'
import { type DashboardOptions, resolveSettings } from './options.js'

export type { DashboardOptions, NodeRequest, NodeResponse }

/**
 * Returns a handler for `node:http`, Express or Fastify that serves the dashboard at any path.
 *
 * If the store fails, or does not answer within 2 seconds, the page shows the last data that it has and marks it as
 * old. The response then has the HTTP status 503.
 *
 * Create the handler once, and not for each request, so that all viewers share the data that it has read. It reads the
 * store only while someone is looking.
 *
 * @example
 * ```ts
 * import { createServer } from 'node:http'
 * import { nodeDashboard } from 'holdfast/dashboard'
 *
 * // Only this machine can connect.
 * const dashboard = nodeDashboard(leases, { canRead: 'checked-by-server' })
 * createServer(dashboard).listen(8080, '127.0.0.1')
 * ```
 */
export function nodeDashboard<R extends NodeRequest = NodeRequest>(
  leases: Leases,
  options: AllowUndefined<DashboardOptions<R>>,
): (request: R, response: NodeResponse) => Promise<void> {
  return toNodeHandler(new Dashboard(leases, resolveSettings('nodeDashboard', options)), options)
}

/**
 * Returns a handler for the Fetch API that serves the dashboard at any path.
 *
 * @example
 * ```ts
 * import { fetchDashboard } from 'holdfast/dashboard'
 *
 * // Call it only from a route that requires a login.
 * const dashboard = fetchDashboard(leases, { canRead: 'checked-by-server' })
 * const response = await dashboard(new Request('http://localhost/admin/jobs'))
 * ```
 */
export function fetchDashboard<R extends Request = Request>(
  leases: Leases,
  options: AllowUndefined<DashboardOptions<R>>,
): (request: R) => Promise<Response> {
  return toFetchHandler(new Dashboard(leases, resolveSettings('fetchDashboard', options)), options)
}
