/** Draws the progress of a run. Sizes are attributes, because the content security policy forbids inline styles. */

import { describeProgress, stepsOf } from '../../display/progress.js'
import type { JobRun } from '../../index.js'
import { type Content, html } from '../html.js'

/** One failure among a million steps must be visible. */
const MIN_FAILED_PERCENT = 2

/**
 * The failed part is taller, so that colour is not the only difference. Without a total, the steps so far fill the bar,
 * which has gaps during the run so that it does not look complete.
 */
export function progressBar({ progress, outcome }: JobRun, label = 'Progress'): Content {
  if (!progress) return undefined
  const { skipped = 0, failed = 0, total } = progress
  const [steps, text] = [stepsOf(progress), describeProgress(progress)]
  const percent = (count: number) => (100 * count) / Math.max(steps, total ?? 0, 1)
  const failedWidth = failed && Math.max(percent(failed), MIN_FAILED_PERCENT)
  const failedAt = Math.min(percent(steps - failed), 100 - failedWidth)
  const doneAt = Math.min(percent(skipped), failedAt)
  const part = (name: string, x: number, width: number, height = 6) =>
    width > 0 &&
    html`<rect class="${name}" x="${x.toFixed(2)}%" y="${6 - height / 2}" width="${width.toFixed(2)}%"
      height="${height}"/>`
  const isRunning = outcome === 'running'
  const value = total ? html`aria-valuemax="${total}" aria-valuenow="${Math.min(steps, total)}"` : undefined
  // A screen reader would call a bar without a value busy, so a run that has ended has only its text.
  const role = isRunning
    ? html`role="progressbar" aria-label="${label}" aria-valuetext="${text}" ${value}`
    : html`aria-hidden="true"`
  return html`<div class="progress ${isRunning ? 'busy' : outcome === 'succeeded' ? 'good' : 'idle'}">
    <svg width="100%" height="12" ${role}>${[
      part('track', 0, 100),
      part('skipped', 0, doneAt),
      part('done', doneAt, failedAt - doneAt),
      isRunning && total === undefined && html`<line x2="100%" y1="6" y2="6"/>`,
      part('bad', failedAt, failedWidth, 12),
    ]}</svg><small>${text}${isRunning && total === undefined && ', total unknown'}</small></div>`
}
