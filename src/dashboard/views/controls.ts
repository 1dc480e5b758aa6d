/** The buttons of a job. Each leads to a confirmation, whose POST has all its parameters in the address. */
import { ACTIONS, findAction } from '../actions.js'
import type { Job } from '../health.js'
import { type Content, html, link } from '../html.js'
import type { ViewContext } from './layout.js'
import { hiddenFields, notice } from './parts.js'

export function buttons(job: Job): Content {
  const forms = Object.entries(ACTIONS).map(
    ([name, { label, appliesTo }]) =>
      appliesTo(job) &&
      html`<form class="${name === 'pause' && 'row'}">
        ${hiddenFields({ 'encoded-job': encodeURIComponent(job.key), confirm: name })}
        ${name === 'pause' && html`<input name="reason" placeholder="Reason to pause" aria-label="Reason to pause">`}
        <button>${label}</button></form>`,
  )
  return html`<div class="row">${forms}</div>`
}

export function confirmation({ key, query }: ViewContext): Content {
  if (query.has('done')) return notice('busy', 'Request stored', 'Replicas act on it when they next read the store.')
  const name = query.get('confirm') ?? ''
  const action = findAction(name)
  if (!action) return undefined
  const reason = query.get('reason')?.trim()
  // Without a plugin, Fastify refuses the default encoding of forms.
  const body = html`<p>${action.effect}</p>${reason && html`<p>Reason: ${reason}</p>`}
    <form class="row" method="post" enctype="text/plain" action="${link({ job: key, action: name, reason })}">
      <button class="primary">Confirm</button><a class="button" href="${link({ job: key })}">Cancel</a></form>`
  return notice('warn', `${action.label}: ${key}`, body)
}
