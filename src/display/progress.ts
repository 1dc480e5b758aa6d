import type { Progress } from '../core/progress.js'

const formatCount = (count: number): string => count.toLocaleString('en-US')

export const stepsOf = ({ done, skipped = 0, failed = 0 }: Progress): number => done + skipped + failed

/** Describes the counts of a run, as in `1,140 of 2,000 (900 skipped, 5 failed)`, or `12 steps` without a total. */
export function describeProgress(progress: Progress, showsSkipped = true): string {
  const { skipped, failed, total } = progress
  const steps = stepsOf(progress)
  const whole = total === undefined ? `step${steps === 1 ? '' : 's'}` : `of ${formatCount(total)}`
  const parts = [
    showsSkipped && skipped && `${formatCount(skipped)} skipped`,
    failed && `${formatCount(failed)} failed`,
  ]
  const details = parts.filter(Boolean).join(', ')
  return `${formatCount(steps)} ${whole}${details && ` (${details})`}`
}
