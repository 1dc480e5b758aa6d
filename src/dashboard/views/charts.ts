/** Draws runs as SVG, oldest first. Sizes are attributes, because the content security policy forbids inline styles. */

import { wasStopped } from '../../display/job-reasons.js'
import { fullTime } from '../../display/wall-time.js'
import type { JobRun, JobStatus, RunOutcome, RunSummary } from '../../index.js'
import { formatDuration } from '../../util/format-duration.js'
import type { Tone } from '../health.js'
import { type Content, html } from '../html.js'
import { absoluteTime, note } from './parts.js'

type ShownOutcome = RunOutcome | 'stopped' | 'interrupted'
type Bar = Omit<RunSummary, 'outcome'> & { readonly outcome: ShownOutcome }

export const OUTCOME_TONES: Record<ShownOutcome, Tone> = {
  succeeded: 'good',
  running: 'busy',
  failed: 'bad',
  lost: 'bad',
  unknown: 'bad',
  missed: 'warn',
  stopped: 'warn',
  interrupted: 'warn',
  unrecorded: 'idle',
}

export const shownOutcome = (run: JobRun): ShownOutcome =>
  wasStopped(run) ? 'stopped' : run.interrupted ? 'interrupted' : run.outcome

/** The archive does not say which of the earlier failures were stopped or interrupted. */
export function recentOf({ runs, recent }: JobStatus): Bar[] {
  if (!recent) return runs.map((run) => ({ ...run, outcome: shownOutcome(run) }))
  return recent.map((run) => {
    const entry = runs.find(({ outcome, startedAt }) => outcome === run.outcome && Number(startedAt) === Number(run.at))
    return entry ? { ...run, outcome: shownOutcome(entry) } : run
  })
}

const STRIP_RUNS = 20
const MIN_CHART_COLUMNS = 30
const TREND_RUNS = { min: 3, max: 10 }

function bar(run: Bar, x: number, height: number, baseline: number, zone: string | undefined): Content {
  const { outcome, at, durationMs, count = 1 } = run
  const time = at && `, ${fullTime(+at, zone)}`
  const duration = durationMs !== undefined && `, ${formatDuration(durationMs)}`
  return html`<rect class="${OUTCOME_TONES[outcome]}" x="${x * 7}" y="${baseline - height}" width="5" height="${height}"
    rx="1"><title>${outcome}${count > 1 && ` ${count} times`}${duration}${time}</title></rect>`
}

function tally(runs: readonly Bar[]): string {
  const counts = new Map<ShownOutcome, number>()
  for (const { outcome, count = 1 } of runs) counts.set(outcome, (counts.get(outcome) ?? 0) + count)
  return [...counts].map(([outcome, count]) => `${count} ${outcome}`).join(', ')
}

/** A success is shorter than the other outcomes, so that colour is not the only difference. */
export function outcomeStrip(recent: readonly Bar[], zone?: string): Content {
  const runs = recent.slice(0, STRIP_RUNS).reverse()
  if (runs.length === 0) return undefined
  return html`<svg width="${STRIP_RUNS * 7}" height="20" role="img" aria-label="${tally(runs)}">
    ${runs.map((run, index) => bar(run, index, run.outcome === 'succeeded' ? 13 : 20, 20, zone))}</svg>`
}

const median = (values: readonly number[]): string =>
  formatDuration(values.toSorted((a, b) => a - b)[values.length >> 1] ?? 0)

/** Failures often end early, so only successes are compared. */
function trend(runs: readonly Bar[]): string | undefined {
  const durations = runs.flatMap(({ outcome, durationMs }) => (outcome === 'succeeded' ? (durationMs ?? []) : []))
  const size = Math.min(TREND_RUNS.max, durations.length >> 1)
  if (size < TREND_RUNS.min) return undefined
  const [before, now] = [durations.slice(0, size), durations.slice(-size)].map(median)
  return `The latest ${size} successes took a median of ${now}, and the earliest ${size} took ${before}.`
}

export function durationChart(recent: readonly Bar[], wall: number, zone?: string): Content {
  if (recent.every(({ durationMs }) => durationMs === undefined)) return undefined
  // A hung run must stand out.
  const withElapsed = (run: Bar) => (run.outcome === 'running' && run.at ? { ...run, durationMs: wall - +run.at } : run)
  const runs = recent.map(withElapsed).reverse()
  const longest = Math.max(1, ...runs.map(({ durationMs = 0 }) => durationMs))
  const columns = Math.max(runs.length, MIN_CHART_COLUMNS)
  const bars = runs.map((run, index) => {
    const height = Math.max(3, Math.round((100 * (run.durationMs ?? 0)) / longest))
    return bar(run, ((index + 0.5) * columns) / runs.length - 0.5, height, 100, zone)
  })
  return html`<div class="row spread">${note(formatDuration(longest))}${note(tally(runs))}</div>
    <svg class="chart" viewBox="-1 0 ${columns * 7} 100" preserveAspectRatio="none" role="img"
      aria-label="Durations, oldest first, up to ${formatDuration(longest)}">${bars}</svg>
    <div class="row spread">${[runs[0], recent[0]].map((run) => note(absoluteTime(run?.at, wall, zone)))}</div>
    <p>${trend(runs)}</p>`
}
