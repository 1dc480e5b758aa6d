import type { AllowUndefined } from '../util/allow-undefined.js'
import { acquire, leaseOrNull, type PatternHost } from './host.js'
import type { TryAcquireOptions } from './options.js'
import type { Work } from './run.js'

/** The result of `tryRun()`. */
export type TryRunResult<T> =
  { readonly ran: true; readonly value: T } | { readonly ran: false; readonly reason: 'held' }

export async function tryRun<T>(
  host: PatternHost,
  key: string,
  options: AllowUndefined<TryAcquireOptions> | undefined,
  work: Work<T>,
): Promise<TryRunResult<T>> {
  const request = host.options.resolve('try', options)
  const lease = host.runner.join(key, request) ?? leaseOrNull(await acquire(host, key, request, true))
  return lease ? { ran: true, value: await host.runner.run(lease, work) } : { ran: false, reason: 'held' }
}
