/** The frame of every page, which says how old its data is and whether the store answers. */
import { fullTime } from '../../display/wall-time.js'
import { assetLink } from '../assets.js'
import type { Tone } from '../health.js'
import { type Content, html, link } from '../html.js'
import { type Reply, reply } from '../http.js'
import type { Settings } from '../options.js'
import type { Snapshot } from '../shared-read.js'
import type { Checked } from '../snapshots.js'
import { capitalize, notice, sentence } from './parts.js'

const MIN_RELOAD_MS = 1_000

export interface PageRequest {
  readonly settings: Settings
  readonly query: URLSearchParams
  readonly section: 'jobs' | 'leases'
  /** Empty for a list. */
  readonly key: string
}

export interface ViewContext extends PageRequest {
  /** When the data was read. States and their explanations refer to this time. */
  readonly wall: number
  /** Relative times refer to this, so that old data does not look recent. */
  readonly now: number
}

export interface View {
  readonly title: string
  readonly content: Content
  readonly status?: number
}

export function snapshotPage<T extends Checked>(
  request: PageRequest,
  snapshot: Snapshot<T>,
  render: (value: T, context: ViewContext) => View,
): Reply {
  const { last, doubt } = snapshot
  const view = last && render(last.value, { ...request, wall: last.at, now: last.at + last.ageMs })
  if (view && !doubt) {
    const { problems } = last.value
    if (problems.length === 0) return frame(request, view, snapshot)
    const causes = problems.map(({ message }) => html`<p>${sentence(message)}</p>`)
    const [tone, title, consequence] = problems.every(({ isPast }) => isPast)
      ? (['warn', 'The store had a problem', 'It may have been repaired since then.'] as const)
      : (['bad', 'The store has a problem', 'Work may not start, and the states below may be wrong.'] as const)
    const alert = notice(tone, title, html`${causes}<p>${consequence}</p>`)
    return frame(request, { ...view, title: `${title} · ${view.title}` }, snapshot, alert)
  }
  const error = doubt?.error
  const title = error === undefined ? 'Waiting for the store' : 'The store cannot be read'
  const cause = sentence(error ?? 'it is slow or unreachable, or the list is long')
  const consequence = last
    ? `The data below is from ${fullTime(last.at)} and may no longer be true.`
    : 'The state of jobs and leases is unknown.'
  const alert = notice(error === undefined ? 'warn' : 'bad', title, html`<p>${cause}</p><p>${consequence}</p>`)
  return frame(request, { title, content: view?.content, status: 503 }, snapshot, alert)
}

/** A live region is silent about what it has when the page loads, so a result also takes the focus. */
export const announced = (tone: Tone, title: string, body: Content): Content =>
  html`<div role="status" tabindex="-1" autofocus>${notice(tone, title, body)}</div>`

export function errorPage(request: PageRequest, status: number, title: string, reason: string): Reply {
  const { query, key, section } = request
  const back = query.has('action') ? { job: key, reason: query.get('reason') ?? '' } : { view: section }
  const content = [announced('bad', title, sentence(reason)), html`<p><a href="${link(back)}">Go back</a></p>`]
  return frame(request, { title, content, status })
}

function frame({ settings, section }: PageRequest, view: View, snapshot?: Snapshot<unknown>, alert?: Content): Reply {
  const tab = (name: string) =>
    html`<a href="${link({ view: name })}" aria-current="${name === section ? 'page' : 'false'}"
      >${capitalize(name)}</a>`
  const last = snapshot?.last
  const age = last && html`Read <span data-age="${Math.round(last.ageMs)}">${Math.floor(last.ageMs / 1000)}s</span> ago`
  const isStale = !!snapshot && view.status === 503
  const page = html`<!doctype html>
<html lang="en">
<head>
  <meta charset="utf-8">
  <meta name="viewport" content="width=device-width, initial-scale=1">
  <title>${view.title} · holdfast</title>
  <link rel="icon" href="${assetLink('icon')}">
  <link rel="stylesheet" href="${assetLink('styles')}">
  <script defer src="${assetLink('script')}"></script>
</head>
<body class="${isStale && 'stale'}" data-refresh="${snapshot && Math.max(settings.refreshMs, MIN_RELOAD_MS)}">
  <a class="skip" href="#content">Skip to the content</a>
  <header><div>
    <strong class="brand"><img src="${assetLink('icon')}" alt="" width="24" height="24">holdfast</strong>
    <nav aria-label="Views">${tab('jobs')}${tab('leases')}</nav>
    <span class="deployment muted" title="${settings.title}">${settings.title}</span>
    <small id="age">${age}</small>
  </div></header>
  <main>
    <div id="offline" role="alert" hidden>
      ${notice('bad', 'This page is not updating', 'Its server does not answer, or your login has expired.')}
    </div>
    <div id="store-alert" role="alert">${alert}</div>
    <div id="content">
      ${view.content}
      ${last && html`<small>As of ${fullTime(last.at)}. Each job's times are in its own time zone.</small>`}
    </div>
  </main>
</body>
</html>
`
  return reply(view.status ?? 200, page.source)
}
