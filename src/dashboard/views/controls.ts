/** The buttons of a job. Each leads to a confirmation, whose POST has all its parameters in the address. */
import { zoneOf } from '../../display/job-fields.js'
import { countWaiting, excessBytesOf } from '../../display/job-reasons.js'
import { listTimes, timeToRerun, undoneTimes } from '../../display/undone.js'
import { fullTime } from '../../display/wall-time.js'
import { wasSeen } from '../../util/seen.js'
import { ACTIONS, addressOf, findAction, newRequestId, plannedAtOf, runOf, seenOf } from '../actions.js'
import { isRunning, type Job, type Tone } from '../health.js'
import { type Content, html, link } from '../html.js'
import type { ViewContext } from './layout.js'
import { hiddenFields, notice, plural } from './parts.js'

const fieldsOf = ({ key }: Job, name: string, time?: Date, seen?: string): Content =>
  hiddenFields({
    'encoded-job': encodeURIComponent(key),
    confirm: name,
    'planned-at': time?.toJSON(),
    ...(seen ? { seen } : { request: 'new' }),
  })

/** The button in the row of a run. */
export const rerunButton = (job: Job, time: Date): Content =>
  html`<form>${fieldsOf(job, 'rerun', time)}
    <button class="small" aria-label="${withTime('Rerun', job, time)}">Rerun</button></form>`

export function buttons(job: Job, { query }: ViewContext): Content {
  const reasonField = html`<input name="reason" value="${query.get('reason')}" placeholder="Reason to pause"
    aria-label="Reason to pause">`
  const form = (name: string, label: string, time?: Date, seen?: string) =>
    html`<form class="${name === 'pause' && 'row'}">
      ${fieldsOf(job, name, time, seen)}
      ${name === 'pause' && reasonField}
      <button class="${time && 'primary'}">${withTime(label, job, time)}</button></form>`
  const forms = Object.entries(ACTIONS).map(
    ([name, action]) =>
      action.appliesTo(job) &&
      form(name, action.label, name === 'rerun' ? timeToRerun(job) : undefined, seenOf(action, job)),
  )
  return html`<div class="row">${forms}</div>`
}

const withTime = (label: string, job: Job, time: Date | undefined): string =>
  time ? `${label} ${fullTime(+time, zoneOf(job))}` : label

/** It takes the focus itself, because on Confirm a key that is held down would act. */
const prompt = (tone: Tone, title: string, body: Content): Content =>
  html`<div role="group" aria-label="${title}" tabindex="-1" autofocus>${notice(tone, title, body)}</div>`

function result(done: string): Content {
  if (done === 'already-resume') return notice('busy', 'Resumed', 'The pause has ended.')
  if (done === 'already-stop') return notice('busy', 'Nothing is left to stop', 'No run is in progress or waiting.')
  if (!done.startsWith('already'))
    return notice('busy', 'Request stored', 'Replicas act on it when they next read the store.')
  // A double click also leads here, so the text must not suggest that the first request was refused.
  return notice('warn', 'Already confirmed', [
    'The first confirmation was stored, so nothing was changed this time.',
    done === 'already-trigger' && ' To ask for another run, press Run now or Rerun again.',
  ])
}

export function confirmation(job: Job, { key, query }: ViewContext): Content {
  if (query.has('done')) return result(query.get('done') ?? '')
  const name = query.get('confirm') ?? ''
  const action = findAction(name)
  // The time comes from the address, so that a refresh cannot change what the operator confirms.
  const time = name === 'rerun' ? plannedAtOf(query) : undefined
  if (!action || (name === 'rerun' && !time)) return undefined
  const reason = query.get('reason')?.trim()
  const excess = excessBytesOf(reason ?? '')
  if (excess > 0) {
    const advice = html`<p>Shorten it by ${plural(excess, 'byte')} in the field above, and press Pause again.
      A letter outside the English alphabet takes two bytes or more.</p><p>Reason: ${reason}</p>`
    return prompt('bad', 'The reason is too long', advice)
  }
  const undone = time || name === 'trigger' ? undoneTimes(job) : []
  const others = undone.filter(({ slot }) => +slot !== Number(time))
  const count = undone.find((each) => !others.includes(each))?.run.count ?? 1
  const [seen, run] = [query.get('seen') ?? seenOf(action, job), runOf(job)]
  const stopsRun = name === 'withdraw' && isRunning(job) && run && wasSeen(seen, run)
  const caution = [
    others.length > 0 &&
      html`<p>This does not redo the ${others.length > 1 ? 'runs' : 'run'} for ${listTimes(job, others)}.
        Use Rerun in the list of runs.</p>`,
    count > 1 && html`<p>This redoes only one of the ${count} missed times, but its success ends the problem.</p>`,
    name === 'stop' &&
      countWaiting(job) > 0 &&
      html`<p>${plural(countWaiting(job), 'waiting trigger')} will still run.
        To prevent that, use Withdraw triggers.</p>`,
    stopsRun && html`<p><b>A run is in progress, and will be stopped.</b></p>`,
  ]
  const request = query.get('request') ?? newRequestId()
  const target = addressOf(key, name, seen ? { seen } : { request, reason }, time)
  // Without a plugin, Fastify refuses the default encoding of forms.
  const body = html`<p>${action.effect}</p>${caution}${reason && html`<p>Reason: ${reason}</p>`}
    <form class="row" method="post" enctype="text/plain" action="${target}">
      <button class="primary">Confirm</button><a class="button" href="${link({ job: key })}">Cancel</a></form>`
  return prompt('warn', `${withTime(action.label, job, time)}: ${key}`, body)
}
