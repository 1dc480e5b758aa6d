import { STORE_PLACEHOLDER } from '../display/shell.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import * as check from '../util/validate.js'

/** The options of `nodeDashboard()` and `fetchDashboard()`. `R` is the type of the requests. */
export interface DashboardOptions<R = unknown> {
  /**
   * Decides who may read the pages, which show keys, holders and error messages. Required.
   *
   * A function runs on every request, which gets the status 403 unless the function returns `true`. Pass
   * `'checked-by-server'` if only the people who may read can reach the handler, as behind your application's login.
   */
  readonly canRead: ((request: R) => boolean | Promise<boolean>) | 'checked-by-server'
  /**
   * Enables the buttons. It runs on every POST that `canRead` has allowed, which is denied unless it returns the
   * operator's name.
   *
   * In TypeScript, annotate the parameter with your framework's request type, so that you can use properties such as
   * `user`.
   *
   * A button's query has the job's key as `job`, and an `action` of `trigger`, `pause`, `resume` or `stop`. To let a
   * user stop runs but not withdraw triggers, deny a request whose query has `cancel-triggers`.
   *
   * The dashboard accepts a POST only from its own page, so it needs no CSRF token, and the buttons send none. If your
   * middleware requires such a token, exempt the dashboard's route from it.
   *
   * Each run that failed or was missed has a Rerun button until a rerun succeeds. While the job is failed or overdue,
   * the button at the top of the page reruns the oldest of them. If a job missed several times in a row, up to ten of
   * them have a button. Start any others with `holdfast trigger --planned-at`.
   *
   * While a request from Rerun or Run now is waiting for a replica, the page has a Withdraw triggers button. It cancels
   * all the waiting requests that the page shows, and also stops the run that it shows in progress.
   */
  readonly authorize?: (request: R) => string | false | null | undefined | Promise<string | false | null | undefined>
  /** Names the deployment at the top of each page. */
  readonly title?: string
  /**
   * Restricts the pages and buttons to keys that begin with this, and those in `expect`. Set it if you have very many
   * keys: the page checks every job that has a schedule, but at most 10,000 other jobs, and lists at most 10,000
   * leases.
   */
  readonly prefix?: string
  /** Jobs that must exist. They appear even if they have no history, or the store cannot list jobs. */
  readonly expect?: readonly string[]
  /**
   * The shortest time between two reads of the same data. Default 5,000. At least 100. If a read takes long, the
   * handler reads less often, so the page can be up to a minute old.
   */
  readonly refreshMs?: number
  /**
   * Added to the commands that the page suggests, such as `['--store', url]`. Default: a placeholder URL. Credentials
   * are never shown.
   */
  readonly commandArgs?: readonly string[]
}

export interface Settings extends Required<Pick<DashboardOptions, 'prefix' | 'expect' | 'refreshMs'>> {
  readonly title: string | undefined
  readonly commandArgs: readonly string[]
  readonly hasButtons: boolean
}

const OPTIONS = ['canRead', 'authorize', 'title', 'prefix', 'expect', 'refreshMs', 'commandArgs']

export function resolveSettings(
  caller: string,
  options: AllowUndefined<Partial<DashboardOptions<never>>> = {},
): Settings {
  check.knownOptions(caller, options, OPTIONS)
  const { canRead, authorize, title, prefix = '', expect = [], refreshMs = 5_000 } = options
  // Without a store, a pasted command would act on the user's default file.
  const { commandArgs = ['--store', STORE_PLACEHOLDER] } = options
  if (typeof canRead !== 'function' && canRead !== 'checked-by-server')
    throw new TypeError(
      `${caller}() must be told who may read its pages, but canRead is ${check.describeValue(canRead)}. Pass a ` +
        "function that returns true for a request that may, or 'checked-by-server' if the handler is behind your login",
    )
  if (authorize !== undefined) check.callable('authorize', authorize)
  if (title !== undefined) check.text('title', title, 4096)
  if (prefix !== '') check.text('prefix', prefix, 1024)
  check.duration('refreshMs', refreshMs, 2 ** 31 - 1, 100)
  for (const [name, list = []] of Object.entries({ expect, commandArgs }))
    if (!Array.isArray(list) || list.some((each) => typeof each !== 'string'))
      throw new TypeError(`${name} must be an array of strings, but got ${check.describeValue(list)}`)
  for (const key of expect) check.key(key)
  return { title, prefix, expect: [...new Set(expect)], refreshMs, commandArgs, hasButtons: authorize !== undefined }
}

export const covers = ({ prefix, expect }: Settings, key: string): boolean =>
  key.startsWith(prefix) || expect.includes(key)
