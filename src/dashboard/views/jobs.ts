/** The list of jobs. */
import { formatRunDuration, formatSchedule } from '../../display/job-fields.js'
import { isAbandoned } from '../../display/job-reasons.js'
import { assess, GROUPS, isRunning, type Job, reasonsOf } from '../health.js'
import { type Content, html, link } from '../html.js'
import type { Listing } from '../snapshots.js'
import { outcomeStrip } from './charts.js'
import type { View, ViewContext } from './layout.js'
import {
  badge,
  capitalize,
  empty,
  filterForm,
  gapNotice,
  matches,
  note,
  paged,
  plural,
  relativeTime,
  sentence,
  table,
} from './parts.js'

const HEADS = ['Job', 'State', 'Recent runs', 'Last run', 'Next run']

const hasProblem = (job: Job): boolean => assess(job).group === 'problems'

const FILTERS = new Map<string, (job: Job) => boolean>([
  ['all', () => true],
  ['problems', hasProblem],
  ['running', isRunning],
  ['paused', ({ pause }) => pause !== undefined],
])

/** A command's output usually ends with the cause. */
function cause({ problem, lastFailure }: Job): Content {
  const line = problem === 'failed' && lastFailure?.message?.trim().split('\n').at(-1)
  return line && html`<code class="cause">${line}</code>`
}

function row(job: Job, { wall, now }: ViewContext): Content[] {
  const next = Number(job.nextRunAt) < now ? 'due' : relativeTime(job.nextRunAt, now)
  const { tone, word, group } = assess(job)
  const run = job.runs.find(({ startedAt }) => startedAt)
  return [
    [
      html`<a class="key" href="${link({ job: job.key })}">${job.key}</a>`,
      note(reasonsOf(job, wall).map(sentence).join(' ')),
      cause(job),
    ],
    [
      badge(tone, word),
      note(isRunning(job) ? group !== 'running' && 'running' : job.retry && 'will retry'),
      note(job.replicas?.state === 'unknown' && 'replicas unknown'),
    ],
    outcomeStrip(job.recent ?? job.runs),
    run && [relativeTime(run.startedAt, now), note([formatRunDuration(run, wall), run.label && ` on ${run.label}`])],
    [!isAbandoned(job, wall) && next, note(formatSchedule(job))],
  ]
}

function list(jobs: readonly Job[], context: ViewContext): Content {
  const { query } = context
  const q = query.get('q')?.trim() ?? ''
  const show = [...FILTERS.keys()].find((name) => name === query.get('show')) ?? 'all'
  const found = jobs.filter(({ key, runs }) => matches(q, [key, runs.find(({ label }) => label)?.label]))
  const chosen = found.filter((job) => FILTERS.get(show)?.(job))
  const sorted = GROUPS.flatMap((group) => chosen.filter((job) => assess(job).group === group))
  const tabs = [...FILTERS].map(
    ([name, accepts]) =>
      html`<a class="button" href="${link({ show: name, q })}" aria-current="${String(name === show)}"
        >${capitalize(name)} <b>${found.filter(accepts).length}</b></a>`,
  )
  const render = (page: Job[]) => {
    const rows = page.map((job) => row(job, context))
    return html`<div class="card flush jobs">${table(HEADS, rows)}</div>`
  }
  return [
    html`<div class="row spread"><nav class="row" aria-label="States">${tabs}</nav>${filterForm({ q, show })}</div>`,
    sorted.length > 0
      ? paged(sorted, query.get('page'), { show, q }, render)
      : empty('No job matches', html`<a href="${link({ view: 'jobs' })}">Show all jobs</a>`),
  ]
}

export function jobsView(listing: Listing<Job>, context: ViewContext): View {
  const { items, gap } = listing
  const problems = items.filter(hasProblem).length
  const verdict =
    problems > 0
      ? html`<p class="verdict bad">${plural(problems, 'job')} ${problems === 1 ? 'needs' : 'need'} attention</p>`
      : items.length > 0 && !gap && html`<p class="verdict good">No problems</p>`
  const advice = html`Jobs of <code>schedule()</code>, <code>once()</code> and <code>holdfast cron</code> appear here.
    If you expected some, check the store, the namespace and the prefix. A replica that cannot write to the store
    does not appear: read its log, or run <code>holdfast doctor</code> with its URL.`
  return {
    title: problems > 0 ? `Jobs (${plural(problems, 'problem')})` : 'Jobs',
    content: [
      html`<div class="row heading"><h1>Jobs</h1>${verdict}</div>`,
      gapNotice(listing, 'job'),
      items.length > 0 ? list(items, context) : !gap && empty('No jobs yet', advice),
    ],
  }
}
